//! Decides whether a machine may stop its node. These functions only compute: the [parent module](super) asks the
//! cluster.

use crate::error::ExitError;
use keelfs_fs::SessionId;
use keelfs_monitor::health::{NodeReport, Readiness};
use keelfs_monitor::intent::Intent;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_raft::Roster;
use std::fmt;
use std::path::PathBuf;

/// Why a machine needs no turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exemption {
    /// The machine is a client, or its node is down already.
    NoNode,
    NoVote,
    /// With one or two voters, the majority needs this node however long the machine waits.
    AlwaysNeeded(NodeId),
}

/// Why a machine does not get the turn now. As text, an obstacle can follow "because".
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The machine of the named node has the turn, or has asked first.
    Taken(String),
    ShuttingDown(String),
    /// `faults` is from [`Readiness::faults`].
    Needed {
        node: NodeId,
        faults: String,
    },
    /// Another machine lacks its mount or a service.
    NotWorking(String),
    /// Nobody reads the output of the command any more, so its user has probably cancelled it.
    Cancelled,
    /// This machine's node lacks a file that its next start needs. The file can be repaired only while the node runs.
    MayNotStart(NodeId),
    /// This machine's node runs, but its data directory has no usable `identity.toml`.
    NoIdentity(PathBuf),
    Unknown(String),
}

pub fn exemption(roster: &Roster, node: NodeId) -> Option<Exemption> {
    let is_learner = roster.nodes.get(&node).is_some_and(|entry| !entry.voter);
    if is_learner {
        return Some(Exemption::NoVote);
    }
    let voters = roster.nodes.values().filter(|entry| entry.voter).count();
    // A node that has not received the membership yet knows no voters.
    (1..=2).contains(&voters).then_some(Exemption::AlwaysNeeded(node))
}

/// Fails if another machine comes first. `intents` has the oldest first. Without an `own` intent, this machine comes
/// after all others.
pub fn check_intents(intents: &[(SessionId, Intent)], roster: &Roster, own: Option<SessionId>) -> Result<(), Obstacle> {
    // A shutdown does not wait for anybody, so even a younger intent to shut down comes first.
    let is_voter = |node: &NodeId| roster.nodes.get(node).is_some_and(|entry| entry.voter);
    if let Some(node) = intents.iter().filter_map(|(_, intent)| intent.node()).find(is_voter) {
        return Err(Obstacle::ShuttingDown(name(roster, node)));
    }

    for (session, intent) in intents {
        if Some(*session) == own {
            return Ok(());
        }
        if let Intent::Turn(node) = intent {
            return Err(Obstacle::Taken(name(roster, *node)));
        }
    }
    match own {
        // Other machines can no longer find this machine's intent.
        Some(_) => Err(Obstacle::Unknown("its session has expired".into())),
        None => Ok(()),
    }
}

pub fn check_majority(reports: &[NodeReport], roster: &Roster, node: NodeId) -> Result<(), Obstacle> {
    if roster.failure_tolerance().is_none() {
        return Err(Obstacle::Unknown("no leader responds".into()));
    }
    // During a change, both the old and the new voters need a majority, and the roster does not tell them apart.
    if roster.changing {
        return Err(Obstacle::Unknown("the voters are changing".into()));
    }
    check_can_start(reports, node)?;

    let mut readiness = Readiness::of(reports, roster);
    // Some faults show only in a node's metrics. So a node that has not sent them is not known to be ready.
    for report in reports.iter().filter(|report| report.lacks_metrics) {
        if readiness.ready.remove(&report.id) {
            readiness.unready.insert(report.id, "has not sent its metrics in time");
        }
    }
    if !readiness.has_majority_without(|other| other == node) {
        return Err(Obstacle::Needed { node, faults: readiness.faults() });
    }
    Ok(())
}

/// If this node lacks files, the running node may have the only copy of their data.
pub fn check_can_start(reports: &[NodeReport], node: NodeId) -> Result<(), Obstacle> {
    let lacks_files = reports.iter().any(|report| report.id == node && report.data_missing.is_some());
    if lacks_files { Err(Obstacle::MayNotStart(node)) } else { Ok(()) }
}

/// `node 3 (keel3)`
pub fn name(roster: &Roster, node: NodeId) -> String {
    let address = roster.nodes.get(&node).and_then(|entry| entry.member.address.parse::<NodeAddress>().ok());
    match address {
        Some(address) => format!("node {node} ({})", address.short()),
        None => format!("node {node}"),
    }
}

impl Obstacle {
    pub fn advice<'a>(&self, to_override: &'a str) -> &'a str {
        match self {
            Obstacle::MayNotStart(_) => "Do not stop the node, which could lose data, and see `keelfs status`",
            Obstacle::NoIdentity(_) => "Do not stop the node, which could lose data, and see docs/disks.md",
            _ => to_override,
        }
    }
}

impl From<ExitError> for Obstacle {
    fn from(error: ExitError) -> Obstacle {
        Obstacle::Unknown(error.message)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Obstacle::Taken(name) => write!(out, "the machine of {name} has the turn"),
            Obstacle::ShuttingDown(name) => write!(out, "the machine of {name} is shutting down"),
            Obstacle::Needed { node, faults } => write!(out, "the majority needs node {node}{faults}"),
            Obstacle::NotWorking(what) => write!(out, "{what}"),
            Obstacle::Cancelled => write!(out, "the output of this command has lost its reader"),
            Obstacle::MayNotStart(node) => write!(out, "node {node} lacks files, and may not start again"),
            Obstacle::NoIdentity(data) => {
                write!(out, "the node runs, but {} has no usable identity.toml for its next start", data.display())
            }
            Obstacle::Unknown(why) => write!(out, "this machine cannot tell whether a majority would stay: {why}"),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use keelfs_monitor::health::samples::{down, report};
    use keelfs_raft::{Member, RosterEntry};

    /// The leader's roster of these voters, and of the learner 9.
    pub fn roster(voters: NodeId) -> Roster {
        let entry = |node| {
            let member = Member::at(format!("keel{node}:7700"));
            RosterEntry { member, voter: node != 9, incarnation: None, holds: 0, lag: None, answers: Some(true) }
        };
        let nodes = (1..=voters).chain([9]).map(|node| (node, entry(node))).collect();
        Roster { leader: Some(1), changing: false, nodes }
    }

    fn reports(voters: NodeId) -> Vec<NodeReport> {
        (1..=voters).map(|node| report(node, if node == 1 { "Leader" } else { "Follower" }, 3)).collect()
    }

    #[test]
    fn only_a_voter_among_three_or_more_needs_a_turn() {
        assert_eq!(exemption(&roster(1), 1), Some(Exemption::AlwaysNeeded(1)));
        assert_eq!(exemption(&roster(2), 1), Some(Exemption::AlwaysNeeded(1)));
        assert_eq!(exemption(&roster(3), 9), Some(Exemption::NoVote));
        assert_eq!(exemption(&roster(3), 1), None);
        assert_eq!(exemption(&roster(0), 1), None, "the members are unknown");
    }

    #[test]
    fn the_oldest_intent_has_the_turn() {
        let intents = [(SessionId(5), Intent::Turn(2)), (SessionId(7), Intent::Turn(1))];
        let check = |own| check_intents(&intents, &roster(5), own);
        assert_eq!(check(Some(SessionId(5))), Ok(()));
        assert_eq!(check(Some(SessionId(7))), Err(Obstacle::Taken("node 2 (keel2)".into())));
        assert_eq!(check(None), Err(Obstacle::Taken("node 2 (keel2)".into())));
    }

    #[test]
    fn an_expired_intent_gives_no_turn() {
        assert!(matches!(check_intents(&[], &roster(3), Some(SessionId(5))), Err(Obstacle::Unknown(_))));
    }

    #[test]
    fn the_shutdown_of_a_voter_has_the_turn_however_young_it_is() {
        let check = |intent| {
            check_intents(&[(SessionId(5), Intent::Turn(1)), (SessionId(7), intent)], &roster(5), Some(SessionId(5)))
        };
        for intent in [Intent::Mounts(Some(3)), Intent::Node(3)] {
            assert_eq!(check(intent), Err(Obstacle::ShuttingDown("node 3 (keel3)".into())));
        }
        for intent in [Intent::Mounts(None), Intent::Mounts(Some(9)), Intent::Node(9)] {
            assert_eq!(check(intent), Ok(()), "{intent:?}");
        }
    }

    #[test]
    fn beside_a_node_that_is_not_ready_only_that_node_is_spare() {
        let healthy = report(3, "Follower", 3);
        let full = NodeReport { storage_full: Some(true), ..healthy.clone() };
        let without_metrics = NodeReport { lacks_metrics: true, ..healthy };
        for third in [down(3), full, without_metrics] {
            let mut of_three = reports(3);
            of_three[2] = third.clone();
            assert!(matches!(check_majority(&of_three, &roster(3), 2), Err(Obstacle::Needed { node: 2, .. })));
            assert_eq!(check_majority(&of_three, &roster(3), 3), Ok(()));

            let mut of_five = reports(5);
            of_five[2] = third;
            assert_eq!(check_majority(&of_five, &roster(5), 2), Ok(()));
        }
    }

    #[test]
    fn a_machine_that_cannot_tell_gets_no_turn() {
        let changing = Roster { changing: true, ..roster(3) };
        let mut of_follower = roster(3);
        for entry in of_follower.nodes.values_mut() {
            entry.answers = None;
        }
        for roster in [changing, of_follower] {
            assert!(matches!(check_majority(&reports(3), &roster, 2), Err(Obstacle::Unknown(_))));
        }
    }

    #[test]
    fn a_node_that_may_not_start_again_keeps_running() {
        let mut reports = reports(3);
        reports[1].data_missing = Some("log is missing".into());
        assert_eq!(check_majority(&reports, &roster(3), 2), Err(Obstacle::MayNotStart(2)));
    }
}
