//! Keeps a reboot or a remount from taking away a mount or a service that another machine lacks too.
//!
//! For example, a machine comes back from a bad update of its kernel. Its node is ready, but it cannot mount. If only
//! the majority counted, all machines would now reboot into that kernel. And even a sound machine may need a minute to
//! start its database. So a machine waits until the others have no [`Fault`].
//!
//! It does not wait for a fault that it has too, because its own reboot or remount may be the remedy for all.
//!
//! Deliberately absent: clients. They take no turns, and nobody can ask them.

use super::rule::{Obstacle, name};
use crate::error::ExitResult;
use crate::host::manager::{self, NODE_UNIT};
use crate::host::{mounts, units};
use crate::remote::Remote;
use futures_util::future::join_all;
use keelfs_base::timing::MAJORITY_TIMEOUT;
use keelfs_monitor::health::NodeReport;
use keelfs_net::NodeId;
use keelfs_raft::Roster;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

/// Keeps the node's response small.
const UNITS_MAX: usize = 64;

/// Why the machine of a node does not work. As text, a fault can follow the machine's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The node does not respond, as while its machine reboots.
    Silent,
    Mount,
    Unit(String),
    /// The node responds, but has not answered all questions.
    Unknown,
}

/// The services of this machine that start after its mounts and should run, but are still starting, or have failed.
/// The mounts of fstab count as services.
pub(crate) fn units_down() -> ExitResult<Vec<String>> {
    if !manager::has_systemd() {
        return Ok(Vec::new());
    }
    let mut providers = vec![NODE_UNIT.to_owned()];
    for line in mounts::of_fstab() {
        providers.push(manager::mount_unit(&line.target)?);
    }
    let has_any_failed = units::has_any_failed();
    let mut down = Vec::new();
    for unit in units::with_later_units(providers)?.into_iter().filter(|unit| unit.stays_active) {
        // A unit that its owner has stopped is no fault. Nor is one whose failure the owner has reset.
        let may_have_failed = has_any_failed && !unit.runs();
        if unit.is_changing() || (may_have_failed && units::is_down_against_orders(&unit)?) {
            down.push(unit.name);
        }
    }
    down.truncate(UNITS_MAX);
    Ok(down)
}

pub(super) async fn faults(remote: &Remote, reports: &[NodeReport]) -> BTreeMap<NodeId, Vec<Fault>> {
    let asked = reports.iter().map(async |report| (report.id, faults_of(remote, report).await));
    join_all(asked).await.into_iter().collect()
}

async fn faults_of(remote: &Remote, report: &NodeReport) -> Vec<Fault> {
    if !report.responds() {
        return vec![Fault::Silent];
    }
    if report.lacks_metrics {
        return vec![Fault::Unknown];
    }
    if report.mount_failure.is_some() {
        return vec![Fault::Mount];
    }
    match remote.client().units_down_at(report.address, Instant::now() + MAJORITY_TIMEOUT).await {
        Some(units) => units.into_iter().map(Fault::Unit).collect(),
        None => vec![Fault::Unknown],
    }
}

pub(super) fn check(faults: &BTreeMap<NodeId, Vec<Fault>>, roster: &Roster, node: NodeId) -> Result<(), Obstacle> {
    let own = faults.get(&node).map_or(&[][..], Vec::as_slice);
    // Without its mount, this machine has nothing to take away.
    if own.contains(&Fault::Mount) {
        return Ok(());
    }
    // A silent machine is awaited only among machines that take turns. A node without a vote may be off for months, and
    // without one of two voters, no mount works anyway.
    let takes_turns = |node| super::rule::exemption(roster, node).is_none();
    for (&other, faults) in faults {
        let is_awaited = |fault: &&Fault| **fault != Fault::Silent || (takes_turns(node) && takes_turns(other));
        if let Some(fault) = faults.iter().filter(is_awaited).find(|fault| !own.contains(fault)) {
            return Err(Obstacle::NotWorking(format!("the machine of {} {fault}", name(roster, other))));
        }
    }
    Ok(())
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Fault::Silent => write!(out, "does not respond"),
            Fault::Mount => write!(out, "lacks its mount: see `keelfs status`"),
            Fault::Unit(unit) => write!(out, "does not run {unit}: see `systemctl status` of that unit there"),
            Fault::Unknown => write!(out, "has not told whether its mount and its services work"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::rule::tests::roster;
    use super::*;

    #[test]
    fn a_silent_machine_is_awaited_only_among_those_that_take_turns() {
        let waits = |voters, node, silent: &[NodeId]| {
            let faults = silent.iter().map(|node| (*node, vec![Fault::Silent])).collect();
            check(&faults, &roster(voters), node).is_err()
        };
        assert!(waits(5, 1, &[2]));
        assert!(!waits(5, 1, &[1, 2]), "two nodes that hang must not wait for each other");
        assert!(!waits(5, 1, &[9]), "the silent node has no vote");
        assert!(!waits(5, 9, &[2]), "this node has no vote");
        assert!(!waits(2, 1, &[2]));
    }
}
