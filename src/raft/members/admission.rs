//! Admission: the other members check a new process before it may vote.
//!
//! A node whose disk was emptied, or is an old copy, has forgotten its votes and the entries that it acknowledged. It
//! must never vote or acknowledge again under its node id. To reveal such a node, the replicated state records each
//! node's data directory, the number of its last start, and how far its log reached ([`keelfs_fs::RejectionReason`]).
//! In the handshake of every connection between nodes, each end checks the other against these records.
//!
//! Decision: a new process neither votes nor asks for votes before a majority, including itself, has admitted it. The
//! check of a single member is not enough, because that member may lag behind, and lack the newest records. Waiting for
//! a majority costs hardly any availability, because an election needs a majority anyway.
//!
//! Entries need not wait for that majority. The leader that sends them has checked the process in the handshake, and
//! the new entries that the process acknowledges are really on its disk.
//!
//! A process asks for admission by *introducing* itself to a member. The member checks the process in the handshake of
//! the connection, so any response means that this member has admitted the process.
//!
//! Which majority counts? To insist on one particular membership could keep a sound node out forever. So a majority of
//! any of these three is enough:
//!
//! * The last membership in the node's own log. This is the usual case.
//! * The last membership that the node knows to be committed. The last one in its log may belong to a change that was
//!   never committed, and may need a voter that never responds.
//! * The newest membership that the node has heard of. The members may have changed while the node was down, so that
//!   those in its log no longer exist. Therefore both sides of an introduction send the membership that they know.
//!
//! A node that is the only voter, as far as it knows, would be a majority by itself. But other members may have joined
//! that it does not know of. Such members connect to it regularly, so the node first waits for a short time.

use super::progress;
use super::voters::Voters;
use crate::base::payload::MembersAt;
use crate::base::published::Published;
use crate::base::types::{LogId, SharedMetrics, StoredMembership};
use crate::peers::Peers;
use crate::peers::messages::INTRODUCE;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_base::codec::CodecError;
use keelfs_fs::{LogIndex, NodeStart, RejectionReason};
use keelfs_net::{AdmissionCheck, NodeId, Rejection, Start};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::SetOnce;

/// The reason for refusing votes before the admission.
pub const NOT_ADMITTED: &str = "this node has just started, and a majority has not admitted it yet";
/// How often a process introduces itself to the members that have not admitted it yet.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// How often an admitted process introduces itself to one of the members. A node that was removed while it was down
/// learns of its removal from the rejection of such a call, because no member connects to it any more.
const CALL_EVERY: Duration = Duration::from_secs(1);
/// How long the only known voter waits for other members to connect. This allows for one lost SYN packet, which TCP
/// sends again after 1 s.
const LISTEN_TIME: Duration = Duration::from_millis(1200);
/// How long one introduction may take.
const ASK_TIME: Duration = Duration::from_secs(1);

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
    /// Empty until the state is loaded. Until then, this node connects to its peers only to repair its own log or Raft
    /// snapshot. It has no records to check them against, so every handshake succeeds.
    pub published: OnceLock<Arc<Published>>,
    /// Each node's latest process that has passed [`AdmissionControl::check_log_end`], and when it first connected.
    checked: Mutex<BTreeMap<NodeId, (Process, Instant)>>,
    /// Why this process may never take part.
    rejected: SetOnce<Rejection>,
    /// Set when a majority has admitted this process.
    admitted: SetOnce<()>,
    /// The nodes that have admitted this process so far.
    admitted_by: Mutex<BTreeSet<NodeId>>,
    /// The newest membership that another node has sent.
    received: Mutex<Arc<StoredMembership>>,
}

impl AdmissionCheck for AdmissionControl {
    fn admit(&self, node: NodeId, start: &Start) -> Result<(), Rejection> {
        let Some(published) = self.published.get() else { return Ok(()) };
        published.state().check_start(node, &node_start(start)).map_err(rejection)?;
        self.check_log_end(node, start).map_err(rejection)
    }

    /// Called when another node has rejected this process.
    fn expelled(&self, rejection: Rejection) {
        // Only the first reason counts.
        let _ = self.rejected.set(rejection);
    }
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

    /// Reject a process whose log ends before an entry that its node has acknowledged.
    ///
    /// The replicated state reveals such a log too, but its records are some seconds old. The leader knows at once what
    /// a node has acknowledged.
    ///
    /// A process is checked only on its first connection. `start.log_end` is the end of its log at its start, so once
    /// the process has acknowledged new entries, another check would reject it wrongly.
    fn check_log_end(&self, node: NodeId, start: &Start) -> Result<(), RejectionReason> {
        let process = Process { incarnation: start.incarnation, run: start.run };
        let mut checked = self.checked.lock();
        let latest = checked.get(&node).map(|(latest, _)| *latest);
        // A process that is still opening its log does not know where the log ends, and sends `u64::MAX`. It is checked
        // when it connects again.
        let is_opening_log = start.log_end == u64::MAX;
        if latest == Some(process) || is_opening_log {
            return Ok(());
        }

        let acknowledged = self.acknowledged_by(node);
        if start.log_end < acknowledged {
            return Err(RejectionReason::OldLog { node, found: start.log_end, known: acknowledged });
        }

        // A delayed handshake of an earlier process must not replace the record of a later process, which would then be
        // checked again.
        if latest.is_none_or(|latest| latest.incarnation <= process.incarnation) {
            checked.insert(node, (process, Instant::now()));
        }
        Ok(())
    }

    /// The last committed entry that another node is known to have. Only a leader knows one; otherwise this is 0.
    ///
    /// An acknowledged entry that is not committed does not count, because a later leader may have made the node remove
    /// it. No leader removes a committed entry, so the result is right even if this node has been deposed unawares.
    fn acknowledged_by(&self, node: NodeId) -> u64 {
        let metrics = self.metrics.now();
        // A leader's metrics also list its own progress, which is not an acknowledgement of another node.
        if node == metrics.id {
            return 0;
        }
        let committed = metrics.cluster_committed.map_or(0, |id| id.index);
        progress::matched(&metrics, node).map_or(0, |matched| matched.min(committed))
    }

    /// Introduce this process to all members at once, again and again, until enough have admitted it. Returns `false`
    /// if the process is rejected.
    ///
    /// Introductions that are still in progress are dropped on return. They must not be kept without being polled: each
    /// would keep its place in the queue of its connection, and block all later requests.
    pub async fn be_admitted(&self, peers: &Peers, own: NodeId) -> bool {
        let begun = Instant::now();
        let mut calls = FuturesUnordered::new();
        // The nodes to which a call is in progress. This node is listed too, so that it never calls itself.
        let mut called = BTreeSet::from([own]);
        self.admitted_by.lock().insert(own);
        while !self.rejected.initialized() {
            if self.may_vote(peers, own, begun.elapsed()) {
                // This cannot fail, because nothing else sets the value.
                let _ = self.admitted.set(());
                return true;
            }
            let admitted_by = self.admitted_by.lock().clone();
            for (node, address) in self.nodes(peers) {
                if admitted_by.contains(&node) || called.contains(&node) {
                    continue;
                }
                called.insert(node);
                calls.push(async move {
                    self.introduce(peers, node, address).await;
                    // The pause is part of the call, so that a node that is down is not called again at once.
                    tokio::time::sleep(ASK_EVERY).await;
                    node
                });
            }
            // Check again when a call has ended, or after a pause: another node may have introduced itself meanwhile.
            tokio::select! {
                Some(node) = calls.next() => {
                    called.remove(&node);
                }
                () = tokio::time::sleep(ASK_EVERY) => {}
            }
        }
        false
    }

    /// After the admission, keep introducing this process to one member after the other ([`CALL_EVERY`]).
    pub async fn keep_introducing(&self, peers: &Peers, own: NodeId) -> Infallible {
        let mut last_called = own;
        loop {
            tokio::time::sleep(CALL_EVERY).await;
            let nodes = self.nodes(peers);
            // The nodes with higher ids come first, and then all nodes from the lowest id on.
            let mut round_robin = nodes.range(last_called + 1..).chain(&nodes);
            let next = round_robin.find(|(node, _)| **node != own);
            let Some((&node, &address)) = next else { continue };
            last_called = node;
            self.introduce(peers, node, address).await;
        }
    }

    /// Introduce this process to one node. A response means that the node has admitted this process.
    async fn introduce(&self, peers: &Peers, node: NodeId, address: SocketAddr) {
        match peers.ask((node, address), INTRODUCE, &self.introduction(), ASK_TIME).await {
            Ok((introduction, _)) => {
                if let Err(e) = self.receive(node, introduction) {
                    tracing::warn!("cannot decode the membership of node {node}: {e}");
                }
            }
            Err(e) => tracing::debug!("not admitted by node {node}: {e}"),
        }
    }

    /// What this node sends in an introduction, and in the response to one: its membership.
    pub fn introduction(&self) -> MembersAt {
        MembersAt::from(&*self.metrics.membership())
    }

    /// Handle another node's introduction, or its response to ours. In both cases that node has checked this process in
    /// the handshake, and so has admitted it.
    pub fn receive(&self, from: NodeId, introduction: MembersAt) -> Result<(), CodecError> {
        self.admitted_by.lock().insert(from);
        let membership: StoredMembership = introduction.try_into()?;
        let mut newest = self.received.lock();
        if membership.log_id() > newest.log_id() {
            *newest = Arc::new(membership);
        }
        Ok(())
    }

    /// The newest membership that is known here.
    pub fn newest_membership(&self) -> Arc<StoredMembership> {
        let own = self.metrics.membership();
        let received = self.received.lock();
        if received.log_id() > own.log_id() { received.clone() } else { own }
    }

    /// The addresses of the members of the newest known membership. Before any membership is known, the addresses of
    /// the configured nodes.
    pub(crate) fn nodes(&self, peers: &Peers) -> BTreeMap<NodeId, SocketAddr> {
        let newest = self.newest_membership();
        if Voters::of(&newest).is_empty() { peers.configured_addresses() } else { peers.addresses_of(&newest) }
    }

    /// Whether enough nodes have admitted this process. `waited` is how long it has been asking for admission.
    fn may_vote(&self, peers: &Peers, own: NodeId, waited: Duration) -> bool {
        let metrics = self.metrics.now();
        let has_no_membership = Voters::of(&metrics.membership_config).is_empty();
        let memberships = [metrics.membership_config, metrics.committed_membership_config, self.newest_membership()];
        let mut known: Vec<KnownVoters> = memberships
            .into_iter()
            .map(|membership| KnownVoters { entry: *membership.log_id(), voters: Voters::of(&membership) })
            .filter(|known| !known.voters.is_empty())
            .collect();
        // While the node's own log contains no membership, the nodes in its configuration count as the voters.
        if has_no_membership {
            let configured = peers.configured.keys().copied().collect();
            known.push(KnownVoters { entry: None, voters: Voters::from([configured]) });
        }
        is_admitted(&known, own, &self.admitted_by.lock(), waited)
    }
}

/// The voters of a known membership, and its log entry.
struct KnownVoters {
    entry: Option<LogId>,
    voters: Voters,
}

/// Whether a majority of any known membership has admitted this process. A membership in which this node is the only
/// voter counts only after [`LISTEN_TIME`], and only if no newer membership is known.
fn is_admitted(known: &[KnownVoters], own: NodeId, admitted_by: &BTreeSet<NodeId>, waited: Duration) -> bool {
    let is_newest = |entry: Option<LogId>| known.iter().all(|other| other.entry <= entry);
    known.iter().any(|KnownVoters { entry, voters }| {
        let is_only_voter = voters.have_majority(|node| node == own);
        let membership_counts = if is_only_voter { waited >= LISTEN_TIME && is_newest(*entry) } else { true };
        membership_counts && voters.have_majority(|node| admitted_by.contains(&node))
    })
}

/// Convert the description of a start from the handshake's type to the type of the replicated state.
pub fn node_start(start: &Start) -> NodeStart {
    let Start { instance, incarnation, run, log_end } = *start;
    NodeStart { instance: instance.as_u128(), incarnation, run, log_end: LogIndex(log_end) }
}

/// A rejection for this reason, with advice for the operator.
fn rejection(reason: RejectionReason) -> Rejection {
    let removed = matches!(reason, RejectionReason::Removed { .. });
    let advice = match reason {
        RejectionReason::Removed { .. } => "its machine can join again as a new node",
        RejectionReason::Wiped { .. } | RejectionReason::OldStart { .. } | RejectionReason::OldLog { .. } => {
            "it must not vote again, and a new node must replace it"
        }
    };
    Rejection { removed, why: format!("{reason}; {advice}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::log_id;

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
