//! Frees the disk space of dead bodies, once their entries are purged, and compacts nearly empty segments.
//!
//! The bodies of a [view](crate::base::views) are kept, unless the disk is full. A witness also reclaims all bodies up
//! to its horizon.

use super::task::{Housekeeping, LastReclaim, LastRounds, PAUSE_TIME, WorkLeft};
use crate::base::blocking::{blocking, io_error};
use keelfs_fs::LogIndex;
use keelfs_log::Compaction;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// Space is reclaimed at least so often while entries are applied.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(120);
/// The pause between two steps of compaction. Each moves at most 32 MiB.
const COMPACT_INTERVAL: Duration = Duration::from_secs(2);
const SHORT_RECLAIM_INTERVAL: Duration = Duration::from_secs(1);

/// Why space should be reclaimed, the most urgent reason first.
enum Reason {
    SpaceIsShort,
    NewHorizon,
    UnfinishedCompaction,
    /// Writes have paused, and no reclaiming has run during this pause.
    NewPause,
    Routine,
}

impl Reason {
    /// The least time since the last reclaiming. Reclaiming looks at all bodies, so each interval grows with the time
    /// that it `took` last.
    fn interval(self, took: Duration) -> Duration {
        match self {
            Reason::SpaceIsShort => SHORT_RECLAIM_INTERVAL.max(10 * took),
            Reason::NewHorizon => took,
            Reason::UnfinishedCompaction => COMPACT_INTERVAL.max(2 * took),
            Reason::NewPause => 10 * took,
            Reason::Routine => RECLAIM_INTERVAL.max(50 * took),
        }
    }
}

impl Housekeeping {
    /// The caller also reclaims after each new purge.
    pub(super) fn reclaim_is_due(&self, last: &LastRounds) -> bool {
        let reclaimed = &last.reclaimed;
        let WorkLeft { can_compact_more, kept_for_backups } = reclaimed.work_left;
        let pause_counts_from = last.grown_at + PAUSE_TIME;
        let is_new_pause = last.have_writes_paused() && reclaimed.at < pause_counts_from;
        let has_new_horizon = self.parts.retention.first_needed(&self.parts.published.state()) > reclaimed.first_needed;
        let has_new_entries = self.parts.published.applied() > reclaimed.applied;

        let has_work_left = can_compact_more || kept_for_backups;
        let has_new_work = is_new_pause || has_new_horizon || has_new_entries;
        let has_work = has_work_left || has_new_work;

        let reason = if last.is_space_short {
            Reason::SpaceIsShort
        } else if has_new_horizon {
            Reason::NewHorizon
        } else if can_compact_more {
            Reason::UnfinishedCompaction
        } else if is_new_pause {
            Reason::NewPause
        } else {
            Reason::Routine
        };
        has_work && reclaimed.at.elapsed() >= reason.interval(reclaimed.took)
    }

    pub(super) async fn reclaim(&self, last: &mut LastRounds) {
        // Reclaim nothing during the install of a peer's Raft snapshot.
        let Ok(space) = self.parts.space.clone().try_lock_owned() else { return };
        let log = self.parts.log.clone();
        let state = self.parts.published.state();
        // The views must be listed after `state` is taken. A backup that begins later is missing from the list, but its
        // view is at least as new as `state`. A body that is dead in `state` is dead in that view too.
        let views = self.parts.views.states();
        let at = Instant::now();
        let applied = state.applied();
        let first_needed = self.parts.retention.first_needed(&state);
        // While writes pause, the disk has little else to do, so compaction may move more bytes to free the same space.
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
            Ok(WorkLeft { can_compact_more: can_compact_more?, kept_for_backups: kept_for_backups.get() })
        });
        let work_left = reclaimed.await.unwrap_or_else(|e| {
            tracing::error!("cannot reclaim space: {e}");
            last.reclaimed.work_left
        });

        if last.is_full && work_left.kept_for_backups {
            tracing::warn!("the disk is full, and needs the space of deleted files: ending the backups that read them");
            self.parts.views.end_all();
        }
        last.reclaimed = LastReclaim { at, applied, first_needed, took: at.elapsed(), work_left };
    }
}
