//! Finds the machines that lack a mount option which other machines have, for a notice in `keelfs status`.
//!
//! A container that moves between machines relies on the options that `keelfs setup --containers` sets. So only those
//! options are compared. The others, such as `notify` and `pages`, serve the programs of one machine.

use super::clients::ClientReport;
use super::problem::Problem;
use std::collections::BTreeMap;

/// Each compared option, with its opposites. A mount that has an opposite, such as `soft` for `hard`, lacks the option
/// on purpose, and is not reported. The opposite `snapshots` stands for that option with any value, as in
/// `snapshots=off`.
const COMPARED: [(&str, &[&str]); 4] = [
    ("write-behind", &["ro", "sync", "dirsync", "consistency=local", "consistency=quorum"]),
    ("snapshots=root", &["snapshots"]),
    ("hard", &["soft"]),
    ("restart", &["norestart"]),
];

/// The compared options that `others` has, while `own` has neither them nor an opposite. Both arguments are lists of
/// options, separated by commas.
pub(crate) fn lacking(own: &str, others: &str) -> Vec<&'static str> {
    let mut lacking = Vec::new();
    for (option, opposites) in COMPARED {
        let is_declined = opposites.iter().any(|opposite| has(own, opposite));
        if has(others, option) && !has(own, option) && !is_declined {
            lacking.push(option);
        }
    }
    lacking
}

/// Whether the list contains the option. A `wanted` without a value, such as `snapshots`, also matches
/// `snapshots=root`.
fn has(options: &str, wanted: &str) -> bool {
    options.split(',').any(|option| option == wanted || option.split('=').next() == Some(wanted))
}

/// The shell command that gives a machine the `lacking` options. `others` lists the options of the other mounts.
///
/// If the other machines were set up with `--containers`, the command uses that flag too. Mounts do not report the
/// flag, so it is guessed from two options that it sets: the other mounts have both `write-behind` and `restart`, and
/// this machine lacks `restart`.
pub(crate) fn adding_command(lacking: &[&str], others: &str) -> String {
    let lacks_containers = lacking.contains(&"restart") && has(others, "write-behind");
    let flag = if lacks_containers { "--containers".into() } else { format!("-o {}", lacking.join(",")) };
    format!("keelfs setup {flag} && keelfs remount")
}

/// The machines that lack an option which another machine has. A machine has an option if any of its mounts has it,
/// because a second mount usually differs on purpose.
pub(super) fn differing(clients: &[ClientReport]) -> Option<Problem> {
    // The options of all mounts of each machine, as one list.
    let mut machines: BTreeMap<&str, String> = BTreeMap::new();
    for client in clients {
        if let Some(options) = &client.options {
            *machines.entry(&client.machine).or_default() += &format!("{options},");
        }
    }
    // Each machine is compared with this list. The list includes the machine's own options, which are never lacking.
    let all: String = machines.values().cloned().collect();
    let mut differences = Vec::new();
    let mut commands = Vec::new();
    for (machine, own) in machines {
        let lacking = lacking(&own, &all);
        if !lacking.is_empty() {
            differences.push(format!("{machine} lacks {}", lacking.join(",")));
            commands.push(format!("`{}` on {machine}", adding_command(&lacking, &all)));
        }
    }
    let what = format!("the mount options differ: {}", differences.join(", and "));
    // On a machine that was set up by hand, `keelfs setup` would create a second cluster. So the advice says where the
    // commands may be run.
    let advice = format!(
        "unless that is intended, add them to the mount. Only where `keelfs setup` has made the mount, run {}",
        commands.join(", and ")
    );
    (!differences.is_empty()).then(|| Problem::notice("mount-options", what, advice))
}
