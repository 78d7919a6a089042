//! Mount options that some machines have, and others lack.
//!
//! Only the options of `keelfs setup --containers` are compared, because a program that moves between machines relies
//! on them. The others, such as `notify` and `pages`, serve the programs of one machine.

use super::clients::ClientReport;
use super::problem::Problem;
use std::collections::BTreeMap;

/// Each compared option, and the options which show that the administrator has decided against it.
const COMPARED: [(&str, &[&str]); 4] = [
    ("write-behind", &["ro", "sync", "dirsync", "consistency=local", "consistency=quorum"]),
    ("snapshots=root", &["snapshots"]),
    ("hard", &["soft"]),
    ("restart", &["norestart"]),
];

/// The compared options that only `others` has. Both lists are separated by commas.
pub(crate) fn lacking(own: &str, others: &str) -> Vec<&'static str> {
    let undecided = COMPARED.iter().filter(|(_, against)| !against.iter().any(|option| has(own, option)));
    undecided.map(|(option, _)| *option).filter(|option| has(others, option) && !has(own, option)).collect()
}

fn has(options: &str, wanted: &str) -> bool {
    options.split(',').any(|option| option == wanted || option.split('=').next() == Some(wanted))
}

/// The command that adds the lacking options. Mounts do not report `--containers`, but `restart` beside `write-behind`
/// is its sign.
pub(crate) fn adding_command(lacking: &[&str], others: &str) -> String {
    let lacks_containers = lacking.contains(&"restart") && has(others, "write-behind");
    let flag = if lacks_containers { "--containers".into() } else { format!("-o {}", lacking.join(",")) };
    format!("keelfs setup {flag} && keelfs remount")
}

/// The machines whose mounts lack an option that others have. The mounts of one machine count together, because a second
/// mount usually differs on purpose.
pub(super) fn differing(clients: &[ClientReport]) -> Option<Problem> {
    let mut machines: BTreeMap<&str, String> = BTreeMap::new();
    for client in clients {
        if let Some(options) = &client.options {
            *machines.entry(&client.machine).or_default() += &format!("{options},");
        }
    }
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
    // On any other machine, that command would create a second cluster.
    let advice = format!(
        "unless that is intended, add them to the mount. Only where `keelfs setup` has made the mount, run {}",
        commands.join(", and ")
    );
    (!differences.is_empty()).then(|| Problem::notice("mount-options", what, advice))
}
