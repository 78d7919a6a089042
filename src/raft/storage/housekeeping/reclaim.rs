//! Reclaims the space of the bodies to which no file refers, and *compacts* nearly empty segments by moving their
//! remaining bodies.
//!
//! For example, a file is deleted. The bodies with its data can be freed once Raft has also purged their entries, which
//! until then are part of the Raft log. But a running backup reads an older state, its [view](crate::base::views), in
//! which the file may still exist. The bodies of a view are kept, unless the disk is full: then the backup is ended.
//!
//! A witness also reclaims all bodies up to its *horizon*, the index up to which enough data nodes have them.

use super::task::{Housekeeping, LastReclaim, LastRounds, PAUSE_TIME};
use crate::base::blocking::{blocking, io_error};
use keelfs_fs::LogIndex;
use keelfs_log::Compaction;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// Space is reclaimed at least so often while entries are applied.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(120);
/// The pause between two steps of compaction. Each moves at most 32 MiB.
const COMPACT_INTERVAL: Duration = Duration::from_secs(2);
/// How often space is reclaimed while it is short.
const SHORT_RECLAIM_INTERVAL: Duration = Duration::from_secs(1);

impl Housekeeping {
    /// Whether to reclaim space in this round of housekeeping. The caller also reclaims after each new purge.
    pub(super) fn reclaim_is_due(&self, last: &LastRounds) -> bool {
        let reclaimed = &last.reclaimed;
        // Writes count as paused from `PAUSE_TIME` after the log last grew much, which was at `grown_at`. The pause is
        // new if nothing was reclaimed since it began to count.
        let is_new_pause = last.have_writes_paused() && reclaimed.at < last.grown_at + PAUSE_TIME;
        // `first_needed` is the index after the horizon on a witness, and always 0 on a data node.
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
    pub(super) async fn reclaim(&self, last: &mut LastRounds) {
        // The install of a peer's Raft snapshot holds the lock `space`. The bodies that it fetches look unused until it
        // has published its state. So reclaim nothing during an install, and hold the lock until reclaiming is done.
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
            Ok((can_compact_more?, kept_for_backups.get()))
        });
        // After a failure, whatever work was left before is still left.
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
