//! How much space the disks of the members have, and what that means for commands.
//!
//! In each response to an append, a follower reports how many bytes it can still write, and which entry it had written
//! last when it measured that. From these free bytes, the leader subtracts the entries that the follower has yet to
//! write, and the commands *in flight*: those that the leader has accepted and not answered yet. With the result, the
//! leader decides about each command that makes the tree grow ([`keelfs_fs::Command::grows`]), before proposing it:
//!
//! | the leader's disk | a majority has space | then |
//! |---|---|---|
//! | has space | yes, or no majority responds at all | propose |
//! | has space | no | refuse: `NoSpace` |
//! | is full | yes | transfer leadership to a node with space, which proposes |
//! | is full | no | refuse: `NoSpace` |
//!
//! Commands that do not make the tree grow are proposed even on full disks. Most important are deletions, by which a
//! full cluster can be emptied. These commands use the *reserve*: space that the log has set aside for a full disk
//! ([`keelfs_log::FreeSpace`]). If a leader's reserve is used up too, it proposes nothing until there is space or
//! another node leads.
//!
//! A follower with a full disk stores the leader's entries in its reserve. It accepts entries with bodies until only
//! the last segment of the reserve is left, and entries without bodies until [`VOTES_BYTES`] are left. Then it answers
//! further entries with "full". It continues to vote, and catches up when it has space again, or has freed the data of
//! the files that were deleted in the meantime.
//!
//! Witnesses need one more rule. Suppose that the voters are the leader, a data node that is far behind, and a witness:
//!
//! 1. The witness may free bodies only when both data nodes have them. So its disk becomes full.
//! 2. The leader and the lagging node are a majority with space, so by the table, the leader would go on proposing.
//! 3. But the lagging node cannot acknowledge new entries yet. So each commit needs the witness, and uses its reserve.
//! 4. When that reserve is used up, nothing can be committed until the lagging node has caught up.
//!
//! So while a witness is full, a node that is far behind counts as full too, and the leader refuses in step 2.
//!
//! The state machine never refuses a command for lack of space: it must return the same on all replicas, and their
//! disks differ.
//!
//! Cost: when little space is left, a command may be refused too early, by the size of the commands in flight (64 MiB
//! at most).

use super::catching_up::BEHIND_BYTES;
use super::voters::Voters;
use crate::peers::messages::DiskReport;
use keelfs_base::limits::{BODY_BYTES_MAX, FRAME_BODY_BYTES_MAX};
use keelfs_log::{FreeSpace, Log};
use keelfs_net::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// About how many bytes a record of the log needs in addition to its command and body.
pub const RECORD_BYTES: usize = 168;
/// A disk with less space than the largest body counts as full.
const FULL_BYTES: u64 = BODY_BYTES_MAX as u64;
/// The last part of the reserve, which only votes and the few entries that Raft itself creates may use.
const VOTES_BYTES: u64 = 1 << 20;
/// A follower counts as lagging for so long after it has refused entries. The leader retries sooner than that, so a
/// follower that still has no space refuses again, and counts as lagging without a gap.
const LAGGING_TIME: Duration = Duration::from_secs(10);
/// How long a measurement of this node's disk is reused.
const MEASURE_AGAIN: Duration = Duration::from_millis(50);
/// A disk with less space is nearly full: no measurement is reused, and unused bodies are freed as soon as possible.
const NEARLY_FULL_BYTES: u64 = 256 << 20;
/// A peer whose last report is older than this counts as unreachable.
pub const SILENT_AFTER: Duration = Duration::from_secs(5);
/// How long a full leader tries to transfer leadership.
const TRANSFER_TIME: Duration = Duration::from_secs(5);

/// What a leader does with a command that makes the tree grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Propose,
    /// A majority has space, and this node has none: another one should lead.
    Transfer,
    Refuse,
}

/// What is known about the disk of one voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiskState {
    Silent,
    Full,
    HasSpace,
}

/// What this node knows about the members' disks.
pub struct Disks {
    own: NodeId,
    log: Log,
    /// The last measurement of this node's disk, and its time.
    measured: Mutex<Option<(Instant, FreeSpace)>>,
    /// Bytes of entries that were accepted from a leader and may not be written yet.
    accepted: AtomicU64,
    known: Mutex<KnownSpace>,
    /// Notified when this node has had no space for entries or a Raft snapshot of the leader.
    shortage: Notify,
}

/// What the peers have reported, and when this node has last acted on a lack of space.
#[derive(Default)]
struct KnownSpace {
    /// The last report of each peer, and when it arrived.
    peers: BTreeMap<NodeId, (Instant, DiskReport)>,
    witnesses: BTreeSet<NodeId>,
    /// When this node last refused entries. `None`: it never has, or has accepted entries since.
    refused: Option<Instant>,
    /// Since when this node, as the leader, tries to transfer leadership.
    transferring_since: Option<Instant>,
    /// When this node, as the leader, first decided about a command. It stands for the start of the leadership.
    first_decision: Option<Instant>,
}

impl Disks {
    pub fn new(own: NodeId, log: Log) -> Disks {
        Disks {
            own,
            log,
            measured: Mutex::default(),
            accepted: AtomicU64::new(0),
            known: Mutex::default(),
            shortage: Notify::new(),
        }
    }

    /// The space on this node's disk. In the result, `free` excludes the reserve, `with_reserve` includes the reserve
    /// except for its last segment, and `all` includes the whole reserve.
    pub fn free_space(&self) -> FreeSpace {
        let mut measured = self.measured.lock();
        match *measured {
            Some((at, space)) if at.elapsed() < MEASURE_AGAIN && space.free > NEARLY_FULL_BYTES => space,
            _ => {
                let space = self.log.free_space();
                *measured = Some((Instant::now(), space));
                space
            }
        }
    }

    /// What this node reports to the leader about its disk.
    ///
    /// The leader subtracts the entries after `durable` from `free`. So `durable` is read first: an entry that is
    /// written between the two reads is then counted twice, whereas in the other order it would not be counted at all.
    pub fn report(&self) -> DiskReport {
        let durable = self.log.state().durable.map_or(0, |id| id.index);
        DiskReport { free: self.free_space().free, durable }
    }

    /// Record the report of a peer.
    pub fn receive(&self, node: NodeId, report: DiskReport) {
        self.known.lock().peers.insert(node, (Instant::now(), report));
    }

    pub fn note_witnesses(&self, witnesses: BTreeSet<NodeId>) {
        self.known.lock().witnesses = witnesses;
    }

    pub fn is_full(&self) -> bool {
        self.free_space().free < FULL_BYTES
    }

    /// Whether the largest write of a user would be refused. That happens a little before [`Disks::is_full`], because
    /// the write itself already counts as in flight when the leader decides about it.
    pub fn refuses_writes(&self) -> bool {
        self.free_space().free < FULL_BYTES + BODY_BYTES_MAX as u64
    }

    /// Whether even the reserve is used up, with so many bytes in flight, so that this leader must not append any more.
    /// What remains is for votes, and for the few entries that Raft itself creates.
    pub fn is_exhausted(&self, in_flight: u64) -> bool {
        self.free_space().all < VOTES_BYTES + in_flight
    }

    pub fn is_nearly_full(&self) -> bool {
        self.free_space().free < NEARLY_FULL_BYTES
    }

    /// As a follower, set space aside for so many bytes of entries. `None`: they do not fit, together with the entries
    /// that are accepted and not written yet. The caller must keep the result until the entries are durable.
    ///
    /// Entries with bodies may not use the last segment of the reserve. Entries without bodies may be deletions that
    /// free space, so they may use nearly all of the reserve. A heartbeat has no bytes and needs no space.
    pub fn accept(self: &Arc<Disks>, bytes: u64, with_bodies: bool) -> Option<Accepted> {
        // Count the bytes at once. If they do not fit, dropping `accepted` subtracts them again.
        let accepted_before = self.accepted.fetch_add(bytes, Ordering::AcqRel);
        let accepted = Accepted { disks: self.clone(), bytes };
        if bytes == 0 {
            return Some(accepted);
        }
        let space = self.free_space();
        let usable = if with_bodies { space.with_reserve } else { space.all.saturating_sub(VOTES_BYTES) };
        let fits = accepted_before + bytes <= usable;
        self.known.lock().refused = (!fits).then(Instant::now);
        if !fits {
            self.note_shortage();
        }
        fits.then_some(accepted)
    }

    /// Note that this node had no space for entries or a Raft snapshot of the leader.
    pub fn note_shortage(&self) {
        self.shortage.notify_one();
    }

    /// Wait for the next [`Disks::note_shortage`]. Returns at once if there was one since this function last returned.
    pub async fn shortage(&self) {
        self.shortage.notified().await;
    }

    /// Whether this node lags behind for lack of space: the largest message with entries would not fit, or the node has
    /// recently refused entries.
    pub fn lags_behind(&self) -> bool {
        self.free_space().with_reserve < FRAME_BODY_BYTES_MAX as u64
            || self.known.lock().refused.is_some_and(|at| at.elapsed() < LAGGING_TIME)
    }

    /// As the leader, decide about a command that makes the tree grow, with so many bytes in flight.
    pub fn decide(&self, voters: &Voters, in_flight: u64) -> Decision {
        let has_full_witness = self.free_on_witnesses(in_flight) < FULL_BYTES;
        self.decide_by(voters, in_flight, |node, free| {
            free < FULL_BYTES || (has_full_witness && self.is_far_behind(node))
        })
    }

    /// Like [`Disks::decide`], but as if the witnesses had space. A refusal then means that the data nodes are full.
    pub fn decide_for_data_nodes(&self, voters: &Voters, in_flight: u64) -> Decision {
        self.decide_by(voters, in_flight, |node, free| free < FULL_BYTES && !self.is_witness(node))
    }

    /// Decide about a command. `is_full` gets a node and its free bytes, and says whether the node counts as full.
    fn decide_by(&self, voters: &Voters, in_flight: u64, is_full: impl Fn(NodeId, u64) -> bool) -> Decision {
        let first_decision = *self.known.lock().first_decision.get_or_insert_with(Instant::now);
        let is_new_leader = first_decision.elapsed() < SILENT_AFTER;
        decide(voters, self.own, |node| match self.free_at(node, in_flight) {
            // A new leader may not have got the node's first report yet, and assumes that the node has space.
            None if is_new_leader => DiskState::HasSpace,
            None => DiskState::Silent,
            Some(bytes) if is_full(node, bytes) => DiskState::Full,
            Some(_) => DiskState::HasSpace,
        })
    }

    /// Note that this leader should transfer leadership, which a background task then does (`storage::housekeeping`).
    ///
    /// Returns `true` while the transfer may still succeed, so that proposers should look for the new leader. Returns
    /// `false` if no other node has taken over within [`TRANSFER_TIME`], so that the cluster counts as full.
    pub fn begin_transfer(&self) -> bool {
        let mut known = self.known.lock();
        let since = &mut known.transferring_since;
        // An attempt lasts for `TRANSFER_TIME`. If it fails, the next one begins after a pause of twice that time.
        if since.is_none_or(|since| since.elapsed() > 3 * TRANSFER_TIME) {
            *since = Some(Instant::now());
        }
        since.is_some_and(|since| since.elapsed() < TRANSFER_TIME)
    }

    pub fn is_transferring(&self) -> bool {
        self.known.lock().transferring_since.is_some_and(|since| since.elapsed() < TRANSFER_TIME)
    }

    /// Note that this node does not lead, and forget the times of its leadership.
    pub fn forget_leadership(&self) {
        let mut known = self.known.lock();
        known.transferring_since = None;
        known.first_decision = None;
    }

    /// Whether the node has reported space on its disk.
    pub fn has_space(&self, node: NodeId) -> bool {
        self.free_at(node, 0).is_some_and(|free| free >= FULL_BYTES)
    }

    /// The free bytes on the fullest disk, of this node and of the data nodes that respond.
    pub fn least_free(&self) -> u64 {
        let peers: Vec<NodeId> = self.known.lock().peers.keys().copied().collect();
        let data_nodes = peers.into_iter().filter(|node| !self.is_witness(*node));
        data_nodes.filter_map(|node| self.free_at(node, 0)).fold(self.free_space().free, u64::min)
    }

    /// The free bytes of the fullest witness that responds; unlimited if there is none.
    pub fn free_on_witnesses(&self, in_flight: u64) -> u64 {
        let witnesses = self.known.lock().witnesses.clone();
        witnesses.into_iter().filter_map(|node| self.free_at(node, in_flight)).min().unwrap_or(u64::MAX)
    }

    fn is_witness(&self, node: NodeId) -> bool {
        self.known.lock().witnesses.contains(&node)
    }

    /// Whether this peer lacks many bytes of committed entries, or entries that this node has purged already.
    fn is_far_behind(&self, node: NodeId) -> bool {
        let Some((_, report)) = self.known.lock().peers.get(&node).copied() else { return false };
        let durable = report.durable;
        let uncommitted_bytes = self.log.bytes_since(self.log.committed().map_or(0, |id| id.index));
        let needs_snapshot = self.log.state().last_purged.is_some_and(|purged| purged.index > durable);
        // The peer lacks all entries after `durable`, but only the committed ones count.
        needs_snapshot || self.log.bytes_since(durable).saturating_sub(uncommitted_bytes) >= BEHIND_BYTES
    }

    /// The bytes that a majority has space for, as far as this node knows. A voter without a recent report counts as
    /// full. Before there are voters, only this node's disk counts.
    pub fn writable(&self, voters: &Voters) -> u64 {
        if voters.is_empty() {
            self.free_space().free
        } else {
            voters.reached(|node| Some(self.free_at(node, 0).unwrap_or(0))).unwrap_or(0)
        }
    }

    /// The bytes that a node can still write after it has stored this node's whole log and the commands in flight.
    /// `None`: the node has not reported recently.
    fn free_at(&self, node: NodeId, in_flight: u64) -> Option<u64> {
        let report = if node == self.own {
            self.report()
        } else {
            let (at, report) = *self.known.lock().peers.get(&node)?;
            if at.elapsed() >= SILENT_AFTER {
                return None;
            }
            report
        };
        let unwritten = self.log.bytes_since(report.durable);
        Some(report.free.saturating_sub(unwritten).saturating_sub(in_flight))
    }
}

/// The space for entries that were accepted and may not be durable yet. Dropping this releases the space.
pub struct Accepted {
    disks: Arc<Disks>,
    bytes: u64,
}

impl Drop for Accepted {
    fn drop(&mut self) {
        self.disks.accepted.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

/// Decide by the table at the top of this file. `own` is the leader, and `state` tells the state of each voter's disk.
fn decide(voters: &Voters, own: NodeId, state: impl Fn(NodeId) -> DiskState) -> Decision {
    let majority_has_space = voters.have_majority(|node| state(node) == DiskState::HasSpace);
    let majority_responds = voters.have_majority(|node| state(node) != DiskState::Silent);
    let leader_has_space = state(own) == DiskState::HasSpace;
    match (leader_has_space, majority_has_space) {
        (true, true) => Decision::Propose,
        // The cluster lacks a majority, not space. So the command waits until the caller's timeout, like any other.
        (true, false) if !majority_responds => Decision::Propose,
        (false, true) => Decision::Transfer,
        _ => Decision::Refuse,
    }
}

#[cfg(test)]
mod tests {
    use super::DiskState::{Full, HasSpace, Silent};
    use super::*;
    use keelfs_log::disk::simulated::SimulatedDisk;
    use keelfs_log::{Options, Threading};

    /// Node ids begin with 1, and node 1 leads.
    fn decision(states: &[DiskState]) -> Decision {
        let voters = Voters::from([(1..=states.len() as u64).collect()]);
        decide(&voters, 1, |node| states[node as usize - 1])
    }

    #[test]
    fn a_majority_with_space_is_enough_and_a_full_leader_transfers_leadership() {
        assert_eq!(decision(&[HasSpace, HasSpace, HasSpace, Full, Full]), Decision::Propose);
        assert_eq!(decision(&[HasSpace, HasSpace, Full, Full, Full]), Decision::Refuse);
        assert_eq!(decision(&[Full, HasSpace, HasSpace, HasSpace, Full]), Decision::Transfer);
        assert_eq!(decision(&[Full, HasSpace, HasSpace, Full, Full]), Decision::Refuse);
        assert_eq!(decision(&[HasSpace, HasSpace, Full, Silent, Silent]), Decision::Refuse, "the third is needed");
        assert_eq!(
            decision(&[HasSpace, Full, Silent, Silent, Silent]),
            Decision::Propose,
            "there is no majority at all"
        );
        assert_eq!(decision(&[Full, Silent, Silent]), Decision::Refuse);
        assert_eq!(decision(&[HasSpace]), Decision::Propose);
        assert_eq!(decision(&[Full]), Decision::Refuse);
    }

    fn disks(capacity: Option<u64>) -> Arc<Disks> {
        let disk = SimulatedDisk::new();
        disk.set_capacity(capacity);
        let options = Options { segment_bytes: 1 << 20, cache_bytes: 0, seed: 1, threading: Threading::Pumped };
        Arc::new(Disks::new(1, Log::open_on(Arc::new(disk), options).unwrap()))
    }

    #[test]
    fn accepted_entries_take_space_before_they_are_written() {
        let disks = disks(Some(8 << 20));
        let space = disks.free_space().with_reserve;
        let first = disks.accept(space - 1000, true).unwrap();
        assert!(disks.accept(1001, true).is_none() && disks.lags_behind());
        let second = disks.accept(1000, true).unwrap();
        assert!(disks.accept(1, true).is_none());
        drop((first, second));
        assert!(disks.accept(space, true).is_some());
    }

    #[test]
    fn a_new_leader_assumes_space_where_it_has_no_report() {
        let (disks, voters) = (disks(None), Voters::from([(1..=5).collect()]));
        let report = |node, free| disks.receive(node, DiskReport { free, durable: 0 });
        report(2, 0);
        report(3, 1 << 30);
        assert_eq!(disks.decide(&voters, 0), Decision::Propose, "4 and 5 may have space");
        disks.known.lock().first_decision = Instant::now().checked_sub(SILENT_AFTER);
        assert_eq!(disks.decide(&voters, 0), Decision::Refuse, "they are unreachable, and 2 would be needed");
        disks.forget_leadership();
        report(4, 0);
        report(5, 0);
        assert_eq!(disks.decide(&voters, 0), Decision::Refuse, "three disks are full");
    }

    #[test]
    fn while_the_voters_change_both_majorities_need_space() {
        let voters = Voters::from([[1, 2, 3].into(), [3, 4, 5].into()]);
        let full = |full: &'static [u64]| move |node| if full.contains(&node) { Full } else { HasSpace };
        assert_eq!(decide(&voters, 1, full(&[2, 4])), Decision::Propose);
        assert_eq!(decide(&voters, 1, full(&[4, 5])), Decision::Refuse);
        assert_eq!(decide(&voters, 1, full(&[1])), Decision::Transfer);
    }
}
