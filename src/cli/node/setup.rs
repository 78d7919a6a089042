//! `keelfs setup`: makes this machine a node or a client. [`setup::run`] does the work, and this file tells the user
//! the result and the next step.

use crate::cli::args::SetupArgs;
use crate::cli::config;
use crate::cli::output::Output;
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::host::containers;
use keelfs_machine::keys::invitation::Invitation;
use keelfs_machine::settings::{AUTHORITY, SETTINGS};
use keelfs_machine::setup::machine::{Choices, Machine, lock_settings};
use keelfs_machine::setup::{self, SetupOutcome, options};
use keelfs_raft::FailureTolerance;
use serde_json::json;
use std::path::Path;

const WRITE_BEHIND_OFFER: &str = "To make small changes several times as fast, at the price that a crash can lose those \
                                  since the last fsync, even after `sync`, run `keelfs setup -o write-behind && keelfs \
                                  remount`.";

pub async fn setup(args: SetupArgs, output: Output) -> ExitResult {
    if !rustix::process::geteuid().is_root() {
        return Err(ExitError::failed("only root can set up a machine: use sudo, or try `keelfs cluster start`"));
    }
    let invitation = args.invitation.as_deref().map(Invitation::read).transpose()?;
    let SetupArgs { mount, options, containers, data, replace, rejoin, new_keys, address, timeout, invitation: _ } =
        args;
    let choices = Choices { mount, options, containers, data, replace, rejoin, new_keys, address, timeout };
    let _lock = lock_settings(&config::template())?;
    let machine = Machine::new(config::load(Path::new(SETTINGS))?, &choices, invitation.as_ref())?;
    let outcome = setup::run(&machine, invitation.as_ref(), &choices).await?;
    report(&machine, outcome, output)
}

fn can_add_write_behind(machine: &Machine) -> bool {
    let own = options::of_this_machine(&machine.options);
    !options::addable(&own, &["write-behind".into()]).is_empty()
}

fn report(machine: &Machine, outcome: SetupOutcome, output: Output) -> ExitResult {
    let SetupOutcome { node, is_witness, tolerance, has_snapshot_schedule } = outcome;
    let certificate_name = machine.name_of_keys();
    let authority = Path::new(AUTHORITY).exists().then_some(AUTHORITY);
    let needs_manual_start = tolerance.is_none();
    let start = needs_manual_start.then(|| format!("keelfs serve --config {SETTINGS}"));

    let role = match node {
        Some(node) if is_witness => format!("node {node}, a witness"),
        Some(node) => format!("node {node}"),
        None => "a client".into(),
    };
    let keys = certificate_name.as_ref().map(|name| format!(", with the certificate named {name}")).unwrap_or_default();
    let mut lines = vec![format!("This machine is {role}{keys}.")];
    if !machine.inherited_options.is_empty() {
        lines.push(format!("Mount options from the invitation: {}.", machine.inherited_options.join(",")));
    }
    if let Some(start) = &start {
        lines.push(format!("No service of systemd starts it. Run, now and at each boot: {start}"));
    }
    if let Some(FailureTolerance { voters, may_fail, .. }) = &tolerance {
        if let Some(mount) = &machine.mount {
            lines.push(format!("{} is ready.", mount.display()));
            lines.extend(containers::hint());
            lines.extend(can_add_write_behind(machine).then(|| WRITE_BEHIND_OFFER.into()));
        }
        lines.push(format!("Nodes: {voters}. Failures that the cluster survives: {may_fail}."));
        // Three voters are the fewest that survive a failure. An even number survives no more failures than the odd
        // number below it.
        let next = match voters {
            1 | 2 | 4 | 6 => {
                "add a machine. On the one with the CA: keelfs invite | ssh HOST keelfs setup --invitation -"
            }
            _ if has_snapshot_schedule => "check the cluster: keelfs status",
            _ => "turn on undo: keelfs snapshot schedule hourly --every 1h --keep 24",
        };
        if node.is_some() {
            lines.push(format!("Next, {next}"));
        }
    }
    if let Some(authority) = authority {
        lines.push(format!(
            "The CA is in {authority}, for root alone. Whoever has it can issue certificates. Copy it to a safe place \
             (scp -rp). If you move it there, give `invite` its place with --authority."
        ));
    }

    let voters = tolerance.as_ref().map(|tolerance| tolerance.voters);
    let may_fail = tolerance.as_ref().map(|tolerance| tolerance.may_fail);
    let object = json!({
        "node": node, "name": certificate_name, "mount": machine.mount.as_deref().map(Path::to_string_lossy),
        "voters": voters, "may_fail": may_fail, "authority": authority, "start": start, "witness": is_witness,
    });
    output.show(&object, || lines.join("\n"))
}
