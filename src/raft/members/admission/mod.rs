//! *Admission*: the other members check a new process before it may vote.
//!
//! A node whose disk was emptied, or is an old copy, has forgotten its votes and the entries that it acknowledged. It
//! must never vote or acknowledge again under its node id. To reveal such a node, the replicated state records each
//! node's data directory, the number of its last start, and how far its log reached ([`keelfs_fs::RejectionReason`]).
//! In the handshake of every connection between nodes, each end checks the other against these records.
//!
//! Decision: a new process neither votes nor asks for votes before a majority, including itself, has admitted it. A
//! single member may lag behind, and lack the newest records. Waiting for a majority costs hardly any availability,
//! because an election needs a majority anyway.
//!
//! Receiving and acknowledging entries need not wait for that majority. The leader that sends the entries has checked
//! the process in the handshake, and the new entries that the process acknowledges are really on its disk.

mod handshake;
mod introductions;
mod majority;

pub use handshake::node_start;
pub use introductions::AdmissionOutcome;

use crate::base::published::Published;
use crate::base::types::{SharedMetrics, StoredMembership};
use keelfs_net::{NodeId, Rejection, Release};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::sync::SetOnce;

pub const NOT_ADMITTED: &str = "this node has just started, and a majority has not admitted it yet";

/// One start of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Process {
    /// Counts the starts of the node's data directory.
    incarnation: u64,
    /// A random number, chosen at this start.
    run: u64,
}

/// Which processes this node admits, and which members have admitted this process.
#[derive(Default)]
pub struct AdmissionControl {
    pub metrics: SharedMetrics,
    /// Empty until the state is loaded.
    pub published: OnceLock<Arc<Published>>,
    /// For each node: its latest process that has passed [`AdmissionControl::check_log_end`], and when.
    checked: Mutex<BTreeMap<NodeId, (Process, Instant)>>,
    /// The `run` and the release of each node whose handshake has named no release.
    releases: Mutex<BTreeMap<NodeId, (u64, Release)>>,
    /// Why this process may never take part.
    rejected: SetOnce<Rejection>,
    /// Set when a majority has admitted this process.
    admitted: SetOnce<()>,
    admitted_by: Mutex<BTreeSet<NodeId>>,
    /// The newest membership that another node has sent.
    received: Mutex<Arc<StoredMembership>>,
}

impl AdmissionControl {
    /// Resolves when it is known that this process may never take part.
    pub async fn rejected(&self) -> Rejection {
        self.rejected.wait().await.clone()
    }

    /// Whether this process may vote, and ask for votes.
    pub fn is_admitted(&self) -> bool {
        self.admitted.initialized()
    }

    /// Resolves when this process may vote. Never, if it is rejected.
    pub async fn admitted(&self) {
        self.admitted.wait().await;
    }

    /// When the latest process of another node has first appeared here.
    pub fn appeared(&self, node: NodeId) -> Option<Instant> {
        self.checked.lock().get(&node).map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::handshake::rejection;
    use super::majority::{KnownVoters, LISTEN_TIME, is_admitted};
    use super::*;
    use crate::base::types::log_id;
    use crate::members::voters::Voters;
    use keelfs_fs::RejectionReason;
    use std::time::Duration;

    fn known(index: u64, voters: &[NodeId]) -> KnownVoters {
        let id = keelfs_log::EntryId { term: 1, node: 1, index };
        KnownVoters { entry: Some(log_id(id)), voters: Voters::from([voters.iter().copied().collect()]) }
    }

    /// Node 4 was about to become a voter, and the leader has died with the only copy of that entry.
    #[test]
    fn a_membership_that_was_never_committed_prevents_no_admission() {
        let changing = || {
            let sets = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];
            KnownVoters { voters: Voters::from(sets), ..known(9, &[1]) }
        };
        let admitted = |known: &[KnownVoters]| is_admitted(known, 1, &BTreeSet::from([1, 2]), Duration::ZERO);
        assert!(!admitted(&[changing()]));
        assert!(admitted(&[changing(), known(5, &[1, 2, 3])]));
    }

    #[test]
    fn the_only_known_voter_waits_and_uses_a_newer_membership() {
        let memberships = [known(1, &[1]), known(7, &[1, 2, 3])];
        let admitted =
            |known: &[KnownVoters], by: &[NodeId], waited| is_admitted(known, 1, &by.iter().copied().collect(), waited);
        assert!(!admitted(&memberships[..1], &[1, 9], Duration::ZERO), "node 9 may know nothing");
        assert!(admitted(&memberships[..1], &[1], LISTEN_TIME));
        assert!(!admitted(&memberships, &[1], LISTEN_TIME));
        assert!(admitted(&memberships, &[1, 3], Duration::ZERO));
    }

    #[test]
    fn a_rejection_contains_advice() {
        let reverted = rejection(RejectionReason::OldLog { node: 3, found: 5, known: 9 });
        assert!(reverted.why.contains("must not vote again") && !reverted.removed, "{reverted:?}");
        assert!(rejection(RejectionReason::Wiped { node: 3 }).why.contains("a new node must replace it"));
        assert!(rejection(RejectionReason::Removed { node: 3 }).removed);
    }
}
