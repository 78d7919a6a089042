//! Housekeeping of one replica: it writes Raft snapshots, purges the log, and reclaims disk space.
//!
//! Without this task, the log would only grow. In this file, a snapshot is always a Raft snapshot. Twice a second, a
//! *round* of the task checks whether one of three steps is due:
//!
//! 1. Write a snapshot. It is due after a number of bytes or entries, because a restart replays the entries after it.
//!    If the state is large, each node waits for its own *slot* of time, so that the nodes are not all slowed down at
//!    once ([`super::schedule`]).
//! 2. *Purge* the entries that the snapshot covers. The last ones are kept, so that a follower that was down for a
//!    short time can catch up with entries. Purging removes only the headers, and leaves the bodies.
//! 3. *Reclaim* the space of the bodies to which no file refers, and *compact* nearly empty segments by moving their
//!    remaining bodies. A backup protects the bodies of the state that it reads, its [view](crate::base::views), unless
//!    the disk is full. A witness also reclaims all bodies up to its *horizon*, the index up to which enough data nodes
//!    have them.
//!
//! When writes pause, all of this happens once more. Otherwise the data that they have replaced would stay until the
//! next writes. While space is *short*, which means that the disk is full or nearly full, each step is due sooner.
//!
//! Only this task triggers snapshots and purges; openraft's own policies for them are off.
//!
//! openraft panics if an entry is purged before it is applied (its issue 2116). In 0.10.2, the purges of this task
//! cannot cause that. A snapshot covers only applied entries, and a triggered purge never passes the snapshot, and
//! waits until the snapshot exists (`Condition::Snapshot`). Before a purge, openraft also drops any pending replies to
//! the proposers of the purged entries. The entries that step 2 keeps are a further margin.

use super::machine::Raft;
use super::schedule::Schedule;
use super::snapshot::newest;
use crate::base::blocking::{blocking, compute, io_error};
use crate::base::pauses::until_next;
use crate::base::settings::Tuning;
use crate::members::disks::{Decision, SILENT_AFTER};
use crate::members::progress;
use crate::members::voters::Voters;
use crate::parts::Parts;
use keelfs_base::timing::FULL_RAFT_SNAPSHOT_INTERVAL;
use keelfs_fs::{Answer, LogIndex, Query, State};
use keelfs_log::Compaction;
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the task checks what is due.
const INTERVAL: Duration = Duration::from_millis(500);
/// Many small entries take long to replay, so a snapshot is also due after so many entries.
const SNAPSHOT_AFTER_ENTRIES: u64 = 100_000;
/// Replaying an entry costs about as much as writing so many inodes to a snapshot. A snapshot should not cost more than
/// the replay that it avoids, so with 8 million inodes, it is due only after a million entries.
const INODES_PER_ENTRY: u64 = 8;
/// Between two snapshots, the log grows by at least so many times the space that a snapshot needs.
const LOG_PER_SNAPSHOT: u64 = 6;
/// Writes have paused if the log has grown by less than `PAUSE_BYTES` within `PAUSE_TIME`.
const PAUSE_BYTES: u64 = 1 << 20;
const PAUSE_TIME: Duration = Duration::from_secs(10);
/// When writes have paused, a snapshot is due after so many bytes.
const PAUSE_SNAPSHOT_AFTER_BYTES: u64 = 16 << 20;
/// How often the *reserve*, the space that the log sets aside for a full disk, is checked while entries arrive. An idle
/// node checks it every [`INTERVAL`].
const RESERVE_INTERVAL: Duration = Duration::from_millis(50);
/// Space is reclaimed at least so often while entries are applied.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(120);
/// The pause between two steps of compaction. Each moves at most 32 MiB.
const COMPACT_INTERVAL: Duration = Duration::from_secs(2);
/// How often space is reclaimed while it is short.
const SHORT_RECLAIM_INTERVAL: Duration = Duration::from_secs(1);
/// While space is short, a snapshot is due after so many bytes.
const SHORT_SNAPSHOT_AFTER_BYTES: u64 = 4 << 20;
/// How often freed memory is returned to the system.
const TRIM_INTERVAL: Duration = Duration::from_secs(60);
/// The entries that are kept before the snapshot while space is short.
const SHORT_KEEP_ENTRIES: u64 = 10;

/// The task that keeps house for one replica.
pub struct Housekeeping {
    pub raft: Raft,
    pub parts: Arc<Parts>,
    pub tuning: Tuning,
}

/// What the earlier rounds of the task have found and done.
struct LastRounds {
    /// The last purged entry that a round has seen. A further purge makes reclaiming due.
    purged: u64,
    reclaimed: LastReclaim,
    /// When a snapshot was last triggered.
    snapshot_at: Instant,
    /// Since when a snapshot has waited for this node's slot.
    due_since: Option<Instant>,
    /// The last snapshot and membership that were found to give this node the same address. They need not be compared
    /// again ([`Housekeeping::leads_with_stale_snapshot`]).
    same_address: Option<ComparedIndexes>,
    /// The disk was full at the last check.
    is_full: bool,
    /// Space was short at the last check: the disk was full or nearly full.
    is_short: bool,
    /// When the log had last grown by [`PAUSE_BYTES`].
    grown_at: Instant,
    /// The index that was applied at `grown_at`.
    grown_to: u64,
}

impl LastRounds {
    fn have_writes_paused(&self) -> bool {
        self.grown_at.elapsed() >= PAUSE_TIME
    }
}

/// The log indexes of a snapshot and of a later membership.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ComparedIndexes {
    snapshot: u64,
    membership: u64,
}

/// The last time that space was reclaimed.
struct LastReclaim {
    at: Instant,
    /// The index of the state that told which bodies are needed.
    applied: LogIndex,
    /// No body below this index was needed. It is just above the horizon on a witness, and 0 on a data node.
    first_needed: LogIndex,
    took: Duration,
    /// One call moves only a limited number of bytes, and more remains to be compacted.
    can_compact_more: bool,
    /// Some bodies were kept only because backups read them.
    kept_for_backups: bool,
}

/// Return freed memory to the system from time to time. glibc does that by itself only at the top of a heap, but after
/// a burst of requests, most of the freed memory is further down.
async fn return_memory() {
    loop {
        tokio::time::sleep(TRIM_INTERVAL).await;
        let trimmed = blocking(|| {
            #[cfg(target_env = "gnu")]
            // SAFETY: the call has no preconditions.
            unsafe {
                libc::malloc_trim(0);
            }
            Ok(())
        });
        let _ = trimmed.await;
    }
}

impl Housekeeping {
    pub async fn run(self) {
        let at = Instant::now();
        let applied = self.parts.published.applied();
        let reclaimed = LastReclaim {
            at,
            applied,
            first_needed: LogIndex(0),
            took: Duration::ZERO,
            can_compact_more: false,
            kept_for_backups: false,
        };
        let mut last = LastRounds {
            purged: 0,
            reclaimed,
            snapshot_at: at,
            due_since: None,
            same_address: None,
            is_full: false,
            is_short: false,
            grown_at: at,
            grown_to: applied.0,
        };
        let rounds = async {
            loop {
                self.round(&mut last).await;
                until_next(INTERVAL).await;
            }
        };
        futures_util::join!(rounds, self.keep_reserve(), return_memory());
    }

    /// Refill the log's reserve of disk space as soon as a part of it was used. This runs beside the rounds, because
    /// reclaiming takes long, and the disk may become full meanwhile.
    ///
    /// A thread of tokio's pool for blocking work ends when it has been idle for a while, and frequent checks in that
    /// pool would prevent that. So only refilling uses the pool. The check opens no file, and runs on this thread.
    async fn keep_reserve(&self) {
        let mut appended = self.parts.appended.subscribe();
        loop {
            if self.parts.log.is_reserve_incomplete() {
                let log = self.parts.log.clone();
                if let Err(e) = blocking(move || log.replenish().map_err(io_error)).await {
                    tracing::error!("cannot fill the reserve of disk space: {e}");
                }
            }
            // Wait for a new entry, or for the interval. The sleep then keeps a busy node from checking after each
            // entry.
            tokio::select! {
                _ = appended.changed() => {}
                () = until_next(INTERVAL) => {}
            }
            tokio::time::sleep(RESERVE_INTERVAL).await;
        }
    }

    /// Update what is known about disks and members, and then do the steps that are due.
    async fn round(&self, last: &mut LastRounds) {
        self.measure_disk(last);
        if self.parts.log.bytes_since(last.grown_to) >= PAUSE_BYTES {
            last.grown_at = Instant::now();
            last.grown_to = self.parts.published.applied().0;
        }
        self.parts.disks.note_witnesses(self.parts.witnesses());
        self.note_lags();
        self.transfer_if_full().await;
        // The view of a backup that has stopped reading would keep its bodies forever.
        self.parts.views.end_idle();

        let metrics = self.parts.metrics.now();
        let snapshot = metrics.snapshot.map_or(0, |id| id.index);
        let purged = metrics.purged.map_or(0, |id| id.index);
        let needs_snapshot = self.snapshot_is_due(snapshot, last) || self.leads_with_stale_snapshot(snapshot, last);
        if needs_snapshot {
            last.snapshot_at = Instant::now();
            // openraft ignores this while it builds a snapshot. An error means that it has stopped.
            let _ = self.raft.trigger().snapshot().await;
        }

        let upto = self.purge_point(snapshot, last.is_short);
        if upto > purged {
            let _ = self.raft.trigger().purge_log(upto).await;
        }

        if purged > last.purged || self.reclaim_is_due(last) {
            last.purged = purged;
            self.reclaim(last).await;
        }
    }

    /// Measure the disk, and log when it has become full or has space again.
    fn measure_disk(&self, last: &mut LastRounds) {
        let is_full = self.parts.disks.is_full();
        let is_witness = self.parts.retention.horizon(&self.parts.published.state()).is_some();
        match (last.is_full, is_full) {
            (false, true) if is_witness => {
                tracing::error!("storage full: this witness accepts no more data; see `keelfs status`")
            }
            (false, true) => tracing::error!(
                "storage full: this node accepts no more data; delete files, or free space on the file system of its data \
                 directory"
            ),
            (true, false) => tracing::info!("there is space on the disk again"),
            _ => {}
        }
        last.is_full = is_full;
        last.is_short = self.parts.disks.is_nearly_full();
    }

    /// Record for the status how many bytes each member has to catch up. Only a leader knows that.
    fn note_lags(&self) {
        let Parts { own, log, disks, published, catching_up, .. } = &*self.parts;
        let metrics = self.parts.metrics.now();
        let mut lags = progress::lacking_bytes(&metrics, log, published.applied());
        // A member that is full, or too silent to report its space, is not catching up.
        lags.retain(|node, _| disks.has_space(*node));
        catching_up.note_lags(*own, &lags);
    }

    /// A leader with a full disk transfers leadership to a node with space.
    async fn transfer_if_full(&self) {
        let Parts { disks, leases, .. } = &*self.parts;
        let metrics = self.parts.metrics.now();
        if !metrics.state.is_leader() {
            disks.forget_leadership();
            return;
        }

        // A leader tries to hand over only for a limited time, an *attempt*. If no node takes over, it pauses before
        // the next attempt. An attempt begins in one of two ways:
        // * This function finds the disk full. `begin_transfer` then returns `true`, except during the pause.
        // * A proposal has found the disk full, and `is_transferring` reports its attempt. A proposal also counts the
        //   bytes in flight, so it can find the disk full although this function does not.
        let voters = Voters::of(&metrics.membership_config);
        let bytes_in_flight = 0;
        let should_transfer = disks.decide(&voters, bytes_in_flight) == Decision::Transfer;
        let is_attempt_running = should_transfer && disks.begin_transfer();
        if (is_attempt_running || disks.is_transferring())
            && let Some(successor) = self.parts.successor(SILENT_AFTER, |node| disks.has_space(node))
        {
            tracing::warn!("the disk of this leader is full: transferring leadership to node {successor}");
            // The leases that this leader has given must end before another node leads.
            leases.end_promises().await;
            let _ = self.raft.trigger().transfer_leader(successor).await;
        }
    }

    /// Whether to begin a snapshot now. `snapshot` is the index of the newest one.
    fn snapshot_is_due(&self, snapshot: u64, last: &mut LastRounds) -> bool {
        let log_bytes = self.parts.log.bytes_since(snapshot);
        if last.is_short {
            return self.snapshot_is_due_while_short(log_bytes, last);
        }
        let state = self.parts.published.state();
        let schedule = self.schedule(&state);
        let entries = state.applied().0.saturating_sub(snapshot);
        let has_many_entries = entries >= SNAPSHOT_AFTER_ENTRIES.max(schedule.inodes / INODES_PER_ENTRY);
        if !has_many_entries && !self.is_worth_a_snapshot(log_bytes, last) {
            last.due_since = None;
            return false;
        }
        let waited = last.due_since.get_or_insert_with(Instant::now).elapsed();
        schedule.may_begin(state.cluster_time(), waited)
    }

    /// While space is short, snapshots are due sooner, because only the bodies of purged entries can be reclaimed. But
    /// a snapshot must fit on the disk, and snapshots must not be most of what is written. The log has grown by
    /// `log_bytes` since the last snapshot.
    fn snapshot_is_due_while_short(&self, log_bytes: u64, last: &LastRounds) -> bool {
        let (free_bytes, snapshot_bytes) = self.parts.log.space_for_snapshot();
        // Four times the snapshot's size keeps snapshots a small part of what is written. But the threshold is never
        // above `snapshot_after_bytes`, which applies with plenty of space.
        let short_threshold = SHORT_SNAPSHOT_AFTER_BYTES.max(4 * snapshot_bytes);
        let enough_bytes = short_threshold.min(self.tuning.snapshot_after_bytes);
        // The log of a full node hardly grows, so there a snapshot is also due after some time.
        let is_overdue = last.is_full && log_bytes > 0 && last.snapshot_at.elapsed() >= FULL_RAFT_SNAPSHOT_INTERVAL;
        (log_bytes >= enough_bytes || is_overdue) && free_bytes >= snapshot_bytes
    }

    /// Whether so many bytes of log since the last snapshot justify a new one.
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
    /// A snapshot contains the membership at its index. A node that receives the leader's snapshot asks only those
    /// members for the bodies, and all of them may have left the cluster since. So the snapshot of a leader must name
    /// at least the leader itself, at its current address.
    fn leads_with_stale_snapshot(&self, snapshot: u64, last: &mut LastRounds) -> bool {
        let Parts { own, log, published, .. } = &*self.parts;
        let metrics = self.parts.metrics.now();
        let membership_index = metrics.membership_config.log_id().map_or(0, |id| id.index);
        // A snapshot contains only applied entries. So a new one helps only if the entry of the current membership is
        // after the old snapshot, and is applied already.
        let has_changed_since_snapshot = (snapshot + 1..=published.applied().0).contains(&membership_index);
        let indexes = ComparedIndexes { snapshot, membership: membership_index };
        let is_known_to_agree = last.same_address == Some(indexes);
        if !metrics.state.is_leader() || !has_changed_since_snapshot || is_known_to_agree {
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

    /// The last entry that may be purged. The entries just before the snapshot are kept for followers that lag: between
    /// `keep_entries_min` and `keep_entries` of them, depending on their size. While space is short, only a few are
    /// kept.
    fn purge_point(&self, snapshot: u64, is_short: bool) -> u64 {
        let end = snapshot.min(self.parts.published.applied().0);
        if is_short {
            return end.saturating_sub(SHORT_KEEP_ENTRIES.min(self.tuning.keep_entries_min));
        }
        // A binary search between the two limits, for the first index after which the log has at most `keep_bytes`.
        let mut low = end.saturating_sub(self.tuning.keep_entries);
        let mut high = end.saturating_sub(self.tuning.keep_entries_min);
        while low < high {
            let middle = low + (high - low) / 2;
            if self.parts.log.bytes_since(middle) <= self.tuning.keep_bytes { high = middle } else { low = middle + 1 }
        }
        low
    }

    /// Whether to reclaim space now, although nothing new was purged.
    fn reclaim_is_due(&self, last: &LastRounds) -> bool {
        let reclaimed = &last.reclaimed;
        // Writes have paused, and nothing was reclaimed since the pause was noticed.
        let is_new_pause = last.have_writes_paused() && reclaimed.at < last.grown_at + PAUSE_TIME;
        let has_new_horizon = self.parts.retention.first_needed(&self.parts.published.state()) > reclaimed.first_needed;

        // The first reason that applies chooses the interval since the last reclaiming. Reclaiming looks at all bodies,
        // so each interval grows with the time that it took last.
        let interval = if last.is_short {
            SHORT_RECLAIM_INTERVAL.max(10 * reclaimed.took)
        } else if has_new_horizon {
            reclaimed.took
        } else if reclaimed.can_compact_more {
            COMPACT_INTERVAL.max(2 * reclaimed.took)
        } else if is_new_pause {
            10 * reclaimed.took
        } else {
            RECLAIM_INTERVAL.max(50 * reclaimed.took)
        };

        let has_changed = self.parts.published.applied() > reclaimed.applied;
        // A backup can end without any new entry, and the bodies that were kept for it can then be reclaimed.
        let has_work_left = reclaimed.can_compact_more || reclaimed.kept_for_backups;
        let has_new_work = is_new_pause || has_new_horizon || has_changed;
        (has_work_left || has_new_work) && reclaimed.at.elapsed() >= interval
    }

    /// Reclaim the space of the bodies to which no file refers.
    async fn reclaim(&self, last: &mut LastRounds) {
        // The install of a peer's snapshot holds this lock. The bodies that it fetches look unused until it has
        // published its state, so this round reclaims nothing.
        let Ok(space) = self.parts.space.clone().try_lock_owned() else { return };
        let log = self.parts.log.clone();
        let state = self.parts.published.state();
        // The views must be listed after `state` is taken. A backup that begins later is missing from the list, but its
        // view is at least as new as `state`. A body that is dead in `state` is dead in that view too.
        let views = self.parts.views.states();
        let at = Instant::now();
        let applied = state.applied();
        let first_needed = self.parts.retention.first_needed(&state);
        let compaction = if last.have_writes_paused() { Compaction::Thorough } else { Compaction::Cheap };

        let reclaimed = blocking(move || {
            let kept_for_backups = Cell::new(false);
            let is_live = |index| {
                let index = LogIndex(index);
                if index >= first_needed && state.refers_to(index) {
                    return true;
                }
                let is_in_view = views.iter().any(|view| view.refers_to(index));
                if is_in_view {
                    kept_for_backups.set(true);
                }
                is_in_view
            };
            let can_compact_more = log.reclaim_with(&is_live, compaction).map_err(io_error);
            drop(space);
            Ok((can_compact_more?, kept_for_backups.get()))
        });
        let (can_compact_more, kept_for_backups) = reclaimed.await.unwrap_or_else(|e| {
            tracing::error!("cannot reclaim space: {e}");
            (last.reclaimed.can_compact_more, last.reclaimed.kept_for_backups)
        });

        if last.is_full && kept_for_backups {
            tracing::warn!("the disk is full, and needs the space of deleted files: ending the backups that read them");
            self.parts.views.end_all();
        }
        last.reclaimed =
            LastReclaim { at, applied, first_needed, took: at.elapsed(), can_compact_more, kept_for_backups };
    }
}
