//! Housekeeping of one replica: snapshots, purging, reclaiming.
//!
//! A snapshot is due after a number of bytes or entries, because a restart replays the entries after it. A leader also
//! writes one if the last one does not name it. If the state is large, the nodes write their snapshots one after the
//! other ([`super::schedule`]). The entries that a snapshot covers are purged from the log, except for the last ones, so
//! that a follower that was down for a short time can catch up with entries. Purging removes only the headers. Bodies
//! remain until no file refers to them; then their space is reclaimed. A backup protects the bodies of the state that
//! it reads ([`crate::base::views`]), unless the disk is full. A witness also reclaims the bodies up to its horizon.
//!
//! When writes pause, all of this happens once more. Otherwise their dead data would stay until the next ones.
//!
//! openraft's own policies are off. Its issue 2116 is a panic when a purge overtakes apply. In 0.10.2 a purge waits
//! for the snapshot that covers it (`Condition::Snapshot`), replies for purged entries are dropped first, and a
//! triggered purge never passes the snapshot, which is never ahead of apply. The entries that are kept here increase
//! that distance.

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
use keelfs_protocol::Member;
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the task checks what is due.
const INTERVAL: Duration = Duration::from_millis(500);
/// Small entries take long to replay, so a snapshot is also due after so many, …
const SNAPSHOT_AFTER_ENTRIES: u64 = 100_000;
/// … unless it takes longer to write: replaying an entry costs about as much as writing so many inodes.
const INODES_PER_ENTRY: u64 = 8;
/// The log between two snapshots is at least so many times the space that one needs.
const LOG_PER_SNAPSHOT: u64 = 6;
/// Writes have paused if the log has grown by less than these bytes in this time.
const PAUSE_BYTES: u64 = 1 << 20;
const PAUSE_TIME: Duration = Duration::from_secs(10);
/// Then a snapshot is due after so many bytes.
const PAUSE_SNAPSHOT_AFTER_BYTES: u64 = 16 << 20;
/// How often the reserve is checked while entries arrive. An idle node checks it every [`INTERVAL`].
const RESERVE_INTERVAL: Duration = Duration::from_millis(50);
/// Space is reclaimed at least so often while entries are applied.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(120);
/// The pause between two rounds of compaction. Each moves at most 32 MiB.
const COMPACT_INTERVAL: Duration = Duration::from_secs(2);
/// How often space is reclaimed while it is short.
const SHORT_RECLAIM_INTERVAL: Duration = Duration::from_secs(1);
const SHORT_SNAPSHOT_AFTER_BYTES: u64 = 4 << 20;
/// How often freed memory is returned to the system.
const TRIM_INTERVAL: Duration = Duration::from_secs(60);
/// The entries that are kept before the snapshot while space is short.
const SHORT_KEEP_ENTRIES: u64 = 10;

pub struct Housekeeping {
    pub raft: Raft,
    pub parts: Arc<Parts>,
    pub tuning: Tuning,
}

/// What was done last, and when.
struct LastRounds {
    purged: u64,
    reclaimed: LastReclaim,
    snapshot_at: Instant,
    /// Since when a snapshot has waited for this node's slot.
    due_since: Option<Instant>,
    /// A snapshot and a later membership that give this node the same address. They need not be compared again.
    agreeing: Option<(u64, u64)>,
    /// At the last check the disk was full, or nearly full.
    full: bool,
    short: bool,
    /// When the log had last grown by [`PAUSE_BYTES`], and up to which entry.
    grown: (Instant, u64),
}

impl LastRounds {
    fn have_writes_paused(&self) -> bool {
        self.grown.0.elapsed() >= PAUSE_TIME
    }
}

struct LastReclaim {
    at: Instant,
    applied: LogIndex,
    first_needed: LogIndex,
    took: Duration,
    /// More can be compacted.
    more: bool,
    /// Backups needed some of the bodies that would have been reclaimed.
    protected: bool,
}

/// glibc returns freed memory by itself only at the top of a heap. After a burst of requests, most of it is below.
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
        let (at, applied) = (Instant::now(), self.parts.published.applied());
        let reclaimed =
            LastReclaim { at, applied, first_needed: LogIndex(0), took: Duration::ZERO, more: false, protected: false };
        let mut last = LastRounds {
            purged: 0,
            reclaimed,
            snapshot_at: at,
            due_since: None,
            agreeing: None,
            full: false,
            short: false,
            grown: (at, applied.0),
        };
        let looks = async {
            loop {
                self.look(&mut last).await;
                until_next(INTERVAL).await;
            }
        };
        futures_util::join!(looks, self.keep_reserve(), return_memory());
    }

    /// Fill the reserve up as soon as a part of it was used. This runs beside everything else, because reclaiming takes
    /// long, and the disk may become full meanwhile.
    ///
    /// The check runs on this thread and opens no file, because frequent calls in the pool of blocking threads would keep
    /// idle threads alive.
    async fn keep_reserve(&self) {
        let mut appended = self.parts.appended.subscribe();
        loop {
            if self.parts.log.is_reserve_incomplete() {
                let log = self.parts.log.clone();
                if let Err(e) = blocking(move || log.replenish().map_err(io_error)).await {
                    tracing::error!("cannot fill the reserve of disk space: {e}");
                }
            }
            tokio::select! {
                _ = appended.changed() => {}
                () = until_next(INTERVAL) => {}
            }
            tokio::time::sleep(RESERVE_INTERVAL).await;
        }
    }

    async fn look(&self, last: &mut LastRounds) {
        self.note_shortage(last);
        if self.parts.log.bytes_since(last.grown.1) >= PAUSE_BYTES {
            last.grown = (Instant::now(), self.parts.published.applied().0);
        }
        self.parts.disks.note_witnesses(self.parts.witnesses());
        self.note_lags();
        self.transfer_if_full().await;
        self.parts.views.end_idle();
        let metrics = self.parts.metrics.now();
        let (snapshot, purged) = (metrics.snapshot.map_or(0, |id| id.index), metrics.purged.map_or(0, |id| id.index));
        if self.snapshot_is_due(snapshot, last) || self.leads_with_stale_snapshot(snapshot, last) {
            last.snapshot_at = Instant::now();
            // openraft ignores this while it builds a snapshot. An error means that it has stopped.
            let _ = self.raft.trigger().snapshot().await;
        }
        let upto = self.purge_point(snapshot, last.short);
        if upto > purged {
            let _ = self.raft.trigger().purge_log(upto).await;
        }
        if purged > last.purged || self.reclaim_is_due(last) {
            last.purged = purged;
            self.reclaim(last).await;
        }
    }

    fn note_shortage(&self, last: &mut LastRounds) {
        let full = self.parts.disks.is_full();
        let is_witness = self.parts.retention.horizon(&self.parts.published.state()).is_some();
        match (last.full, full) {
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
        (last.full, last.short) = (full, self.parts.disks.is_nearly_full());
    }

    /// Only a leader knows them. Members that are silent or full do not catch up.
    fn note_lags(&self) {
        let (Parts { own, log, disks, published, catching_up, .. }, metrics) = (&*self.parts, self.parts.metrics.now());
        let mut lags = progress::lacking_bytes(&metrics, log, published.applied());
        lags.retain(|node, _| disks.has_space(*node));
        catching_up.note_lags(*own, &lags);
    }

    /// A leader with a full disk transfers leadership to a node with space.
    async fn transfer_if_full(&self) {
        let (Parts { disks, leases, .. }, metrics) = (&*self.parts, self.parts.metrics.now());
        if !metrics.state.is_leader() {
            disks.does_not_lead();
            return;
        }
        let voters = Voters::of(&metrics.membership_config);
        let should = disks.decide(&voters, 0) == Decision::Transfer && disks.begin_transfer();
        let successor = || self.parts.successor(SILENT_AFTER, |node| disks.has_space(node));
        if (should || disks.is_transferring())
            && let Some(successor) = successor()
        {
            tracing::warn!("the disk of this leader is full: transferring leadership to node {successor}");
            leases.end_promises().await;
            let _ = self.raft.trigger().transfer_leader(successor).await;
        }
    }

    /// While space is short, snapshots are due sooner, so that deleted data can be reclaimed. But there must be space
    /// for them, and they must not be most of what is written.
    fn snapshot_is_due(&self, snapshot: u64, last: &mut LastRounds) -> bool {
        let since = self.parts.log.bytes_since(snapshot);
        if !last.short {
            let state = self.parts.published.state();
            let (schedule, entries) = (self.schedule(&state), state.applied().0.saturating_sub(snapshot));
            let are_many = entries >= SNAPSHOT_AFTER_ENTRIES.max(schedule.inodes / INODES_PER_ENTRY);
            if !are_many && !self.is_worth_a_snapshot(since, last) {
                last.due_since = None;
                return false;
            }
            let waited = last.due_since.get_or_insert_with(Instant::now).elapsed();
            return schedule.may_begin(state.cluster_time(), waited);
        }
        let (free, needed) = self.parts.log.space_for_snapshot();
        let enough = SHORT_SNAPSHOT_AFTER_BYTES.max(4 * needed).min(self.tuning.snapshot_after_bytes);
        let overdue = last.full && since > 0 && last.snapshot_at.elapsed() >= FULL_RAFT_SNAPSHOT_INTERVAL;
        (since >= enough || overdue) && free >= needed
    }

    fn is_worth_a_snapshot(&self, log_bytes: u64, last: &LastRounds) -> bool {
        let is_long = log_bytes >= self.tuning.snapshot_after_bytes
            || (log_bytes >= PAUSE_SNAPSHOT_AFTER_BYTES && last.have_writes_paused());
        is_long && log_bytes >= LOG_PER_SNAPSHOT * self.parts.log.space_for_snapshot().1
    }

    /// The receiver of a snapshot fetches the bodies from the members that the snapshot names. All of them may have left,
    /// so a leader needs a snapshot that names itself.
    fn leads_with_stale_snapshot(&self, snapshot: u64, last: &mut LastRounds) -> bool {
        let (Parts { own, log, published, metrics, .. }, address) = (&*self.parts, |it: &Member| it.address.clone());
        let metrics = metrics.now();
        let changed = metrics.membership_config.log_id().map_or(0, |id| id.index);
        let is_after_snapshot = (snapshot + 1..=published.applied().0).contains(&changed);
        if !metrics.state.is_leader() || !is_after_snapshot || last.agreeing == Some((snapshot, changed)) {
            return false;
        }
        let (stored, (free, needed)) = compute(|| (newest(log), log.space_for_snapshot()));
        let Some(meta) = stored.ok().flatten().and_then(|meta| meta.snapshot_meta().ok()) else { return false };
        let [then, now] = [&meta.last_membership, &*metrics.membership_config].map(|it| it.get_node(own).map(address));
        last.agreeing = (then == now).then_some((snapshot, changed));
        then != now && free >= needed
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

    /// The last entry that may be purged. Some entries before the snapshot and the last applied one are kept: fewer if
    /// they are large, and only a few while space is short.
    fn purge_point(&self, snapshot: u64, short: bool) -> u64 {
        let end = snapshot.min(self.parts.published.applied().0);
        if short {
            return end.saturating_sub(SHORT_KEEP_ENTRIES.min(self.tuning.keep_entries_min));
        }
        let (mut low, mut high) =
            (end.saturating_sub(self.tuning.keep_entries), end.saturating_sub(self.tuning.keep_entries_min));
        // The first index between them with few enough bytes after it.
        while low < high {
            let middle = low + (high - low) / 2;
            if self.parts.log.bytes_since(middle) <= self.tuning.keep_bytes { high = middle } else { low = middle + 1 }
        }
        low
    }

    /// Each round looks at all bodies, so the pauses grow with the time that it takes.
    fn reclaim_is_due(&self, last: &LastRounds) -> bool {
        let reclaimed = &last.reclaimed;
        let is_new_pause = last.have_writes_paused() && reclaimed.at < last.grown.0 + PAUSE_TIME;
        let has_new_horizon = self.parts.retention.first_needed(&self.parts.published.state()) > reclaimed.first_needed;
        let pause = match () {
            () if last.short => SHORT_RECLAIM_INTERVAL.max(10 * reclaimed.took),
            () if has_new_horizon => reclaimed.took,
            () if reclaimed.more => COMPACT_INTERVAL.max(2 * reclaimed.took),
            () if is_new_pause => 10 * reclaimed.took,
            () => RECLAIM_INTERVAL.max(50 * reclaimed.took),
        };
        let has_changed = self.parts.published.applied() > reclaimed.applied;
        let has_work = reclaimed.more || reclaimed.protected || is_new_pause || has_new_horizon || has_changed;
        has_work && reclaimed.at.elapsed() >= pause
    }

    /// Reclaim the space of bodies without references. Not while a snapshot is being installed: the published state
    /// does not refer to its bodies yet.
    async fn reclaim(&self, last: &mut LastRounds) {
        let Ok(space) = self.parts.space.clone().try_lock_owned() else { return };
        let (log, state) = (self.parts.log.clone(), self.parts.published.state());
        // After the newest state: a view that is kept later refers to no older body than that state.
        let views = self.parts.views.states();
        let (at, applied) = (Instant::now(), state.applied());
        let first_needed = self.parts.retention.first_needed(&state);
        let compaction = if last.have_writes_paused() { Compaction::Thorough } else { Compaction::Cheap };
        let reclaimed = blocking(move || {
            let protected = Cell::new(false);
            let is_viewed = |index| {
                let is_viewed = views.iter().any(|view| view.refers_to(index));
                protected.set(protected.get() || is_viewed);
                is_viewed
            };
            let is_needed = |index| index >= first_needed && state.refers_to(index);
            let is_live = |index| is_needed(LogIndex(index)) || is_viewed(LogIndex(index));
            let result = log.reclaim_with(&is_live, compaction).map_err(io_error);
            drop(space);
            Ok((result?, protected.get()))
        });
        let (more, protected) = reclaimed.await.unwrap_or_else(|e| {
            tracing::error!("cannot reclaim space: {e}");
            (last.reclaimed.more, last.reclaimed.protected)
        });
        if last.full && protected {
            tracing::warn!("the disk is full, and needs the space of deleted files: ending the backups that read them");
            self.parts.views.end_all();
        }
        last.reclaimed = LastReclaim { at, applied, first_needed, took: at.elapsed(), more, protected };
    }
}
