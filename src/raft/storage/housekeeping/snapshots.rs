//! Decides when a Raft snapshot is due.
//!
//! A snapshot is due after a number of bytes or entries, because a restart replays the entries after it. If the state
//! is large, each node then waits for its slot ([`crate::storage::schedule`]). A leader also needs a new snapshot if
//! the old one lacks its address, and every node does after a rise of the format.

use super::task::{ComparedIndexes, Housekeeping, LastRounds};
use crate::base::blocking::compute;
use crate::parts::Parts;
use crate::storage::schedule::Schedule;
use crate::storage::snapshot::newest;
use keelfs_base::timing::FULL_RAFT_SNAPSHOT_INTERVAL;
use keelfs_fs::{Answer, Query, State};
use std::time::Instant;

/// Many small entries take long to replay, so a snapshot is also due after so many entries.
const SNAPSHOT_AFTER_ENTRIES: u64 = 100_000;
/// Replaying an entry costs about as much as writing so many inodes to a snapshot. A snapshot should not cost more than
/// the replay that it avoids.
const INODES_PER_ENTRY: u64 = 8;
/// Between two snapshots, the log grows by at least so many times the space that a snapshot needs.
const LOG_PER_SNAPSHOT: u64 = 6;
/// When writes have paused, a snapshot is due after so many bytes.
const PAUSE_SNAPSHOT_AFTER_BYTES: u64 = 16 << 20;
/// While space is short, a snapshot is due after so many bytes.
const SHORT_SNAPSHOT_AFTER_BYTES: u64 = 4 << 20;

impl Housekeeping {
    /// `snapshot` is the index of the newest one.
    pub(super) fn snapshot_is_due(&self, snapshot: u64, last: &mut LastRounds) -> bool {
        let log_bytes = self.parts.log.bytes_since(snapshot);
        if last.is_space_short {
            return self.snapshot_is_due_while_short(log_bytes, last);
        }
        let state = self.parts.published.state();
        let schedule = self.schedule(&state);
        let entries = state.applied().0.saturating_sub(snapshot);
        let has_many_entries = entries >= SNAPSHOT_AFTER_ENTRIES.max(schedule.inodes / INODES_PER_ENTRY);
        let has_old_format = snapshot < self.parts.published.format_raised().0;
        if !has_many_entries && !has_old_format && !self.is_worth_a_snapshot(log_bytes, last) {
            last.due_since = None;
            return false;
        }
        let waited = last.due_since.get_or_insert_with(Instant::now).elapsed();
        schedule.may_begin(state.cluster_time(), waited)
    }

    /// Snapshots are due sooner, because only the bodies of entries that a snapshot covers can be freed. But a snapshot
    /// must fit on the disk. The log has grown by `log_bytes` since the last snapshot.
    fn snapshot_is_due_while_short(&self, log_bytes: u64, last: &LastRounds) -> bool {
        let (free_bytes, snapshot_bytes) = self.parts.log.space_for_snapshot();
        // Four times the snapshot's size keeps snapshots a small part of what is written.
        let short_threshold = SHORT_SNAPSHOT_AFTER_BYTES.max(4 * snapshot_bytes);
        let enough_bytes = short_threshold.min(self.tuning.snapshot_after_bytes);
        // The log of a full node hardly grows, so there a snapshot is also due after some time.
        let is_overdue = last.is_full && log_bytes > 0 && last.snapshot_at.elapsed() >= FULL_RAFT_SNAPSHOT_INTERVAL;
        (log_bytes >= enough_bytes || is_overdue) && free_bytes >= snapshot_bytes
    }

    fn is_worth_a_snapshot(&self, log_bytes: u64, last: &LastRounds) -> bool {
        let is_due_in_pause = log_bytes >= PAUSE_SNAPSHOT_AFTER_BYTES && last.have_writes_paused();
        if log_bytes < self.tuning.snapshot_after_bytes && !is_due_in_pause {
            return false;
        }
        let (_, snapshot_bytes) = self.parts.log.space_for_snapshot();
        log_bytes >= LOG_PER_SNAPSHOT * snapshot_bytes
    }

    /// Whether this node leads, its snapshot lacks its current address, and there is space for a new snapshot.
    ///
    /// A node that receives the leader's snapshot asks only the members in that snapshot for the bodies, and all of
    /// them may have left the cluster since. So the snapshot must name at least the leader itself, at its current
    /// address.
    pub(super) fn leads_with_stale_snapshot(&self, snapshot: u64, last: &mut LastRounds) -> bool {
        let Parts { own, log, published, .. } = &*self.parts;
        let metrics = self.parts.metrics.now();
        let membership_index = metrics.membership_config.log_id().map_or(0, |id| id.index);
        // A new snapshot helps only if the entry of the current membership is after the old one, and is applied
        // already.
        let has_changed_since_snapshot = (snapshot + 1..=published.applied().0).contains(&membership_index);
        let may_be_stale = metrics.state.is_leader() && has_changed_since_snapshot;
        // The comparison below reads the disk, so a pair of a snapshot and a membership that agree is not read again.
        let indexes = ComparedIndexes { snapshot, membership: membership_index };
        let is_known_to_agree = last.same_address == Some(indexes);
        if !may_be_stale || is_known_to_agree {
            return false;
        }

        let (stored, (free_bytes, snapshot_bytes)) = compute(|| (newest(log), log.space_for_snapshot()));
        let Ok(Some(stored)) = stored else { return false };
        let Ok(meta) = stored.snapshot_meta() else { return false };
        let address_in_snapshot = meta.last_membership.get_node(own).map(|member| &member.address);
        let address_now = metrics.membership_config.get_node(own).map(|member| &member.address);
        let agrees = address_in_snapshot == address_now;
        last.same_address = agrees.then_some(indexes);
        !agrees && free_bytes >= snapshot_bytes
    }

    fn schedule(&self, state: &State) -> Schedule {
        let inodes = match state.answer(&Query::Usage) {
            Ok(Answer::Usage(usage)) => usage.inodes,
            _ => 0,
        };
        let metrics = self.parts.metrics.now();
        let members = || metrics.membership_config.nodes().map(|(node, _)| *node);
        Schedule {
            rank: members().filter(|node| *node < metrics.id).count() as u64,
            members: members().count().max(1) as u64,
            leads: metrics.state.is_leader(),
            inodes,
        }
    }
}
