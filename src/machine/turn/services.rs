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
use crate::process::programs::ANSWER_TIMEOUT;
use crate::remote::Remote;
use futures_util::future::join_all;
use keelfs_monitor::health::NodeReport;
use keelfs_net::NodeId;
use keelfs_raft::Roster;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

/// The marks in a [label](Fault::label). The name of a unit has no space.
const NEW_UNIT_SUFFIX: &str = " for long enough";
const CONTAINER_PREFIX: &str = "container ";

/// Why the machine of a node does not work. As text, a fault can follow the machine's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The node does not respond, as while its machine reboots.
    Silent,
    Mount,
    /// The unit is still starting, has failed, or has just crashed.
    Unit(String),
    /// The unit runs, but has only just started. That is another fault than `Unit`, so that a machine whose own service
    /// is new still waits for one on which the service has failed.
    NewUnit(String),
    Container(String),
    /// The node responds, but has not answered all questions.
    Unknown,
}

impl Fault {
    /// How a node names the fault in its response: text that can follow "does not run". `None`: the fault is not about
    /// a service or a container.
    pub(super) fn label(&self) -> Option<String> {
        match self {
            Fault::Unit(unit) => Some(unit.clone()),
            Fault::NewUnit(unit) => Some(format!("{unit}{NEW_UNIT_SUFFIX}")),
            Fault::Container(name) => Some(format!("{CONTAINER_PREFIX}{name}")),
            Fault::Silent | Fault::Mount | Fault::Unknown => None,
        }
    }

    fn of_label(label: String) -> Fault {
        if let Some(name) = label.strip_prefix(CONTAINER_PREFIX) {
            Fault::Container(name.into())
        } else if let Some(unit) = label.strip_suffix(NEW_UNIT_SUFFIX) {
            Fault::NewUnit(unit.into())
        } else {
            Fault::Unit(label)
        }
    }

    pub fn is_of_program(&self) -> bool {
        self.label().is_some()
    }
}

pub(super) async fn faults(remote: &Remote, reports: &[NodeReport]) -> BTreeMap<NodeId, Vec<Fault>> {
    let asked = reports.iter().map(async |report| (report.id, faults_of(remote, report).await));
    join_all(asked).await.into_iter().collect()
}

pub async fn faults_of(remote: &Remote, report: &NodeReport) -> Vec<Fault> {
    if !report.responds() {
        return vec![Fault::Silent];
    }
    if report.lacks_metrics {
        return vec![Fault::Unknown];
    }
    if report.mount_failure.is_some() {
        return vec![Fault::Mount];
    }
    // The node asks systemd and the container engines, which takes long on a busy machine.
    match remote.client().units_down_at(report.address, Instant::now() + ANSWER_TIMEOUT).await {
        Some(units) => units.into_iter().map(Fault::of_label).collect(),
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
            Fault::Unit(unit) => {
                write!(
                    out,
                    "does not run {unit}, or the unit has just crashed: see `systemctl status` of that unit there"
                )
            }
            Fault::NewUnit(unit) => write!(out, "has only just started {unit}"),
            Fault::Container(name) => {
                write!(out, "has no healthy container {name} yet: see `docker ps --all` or `podman ps --all` there")
            }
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
