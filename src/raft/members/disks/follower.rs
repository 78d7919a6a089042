//! Whether a follower has space for the leader's entries.
//!
//! A follower with a full disk stores the entries in its reserve, and then answers further entries with "full". It
//! continues to vote, and catches up when it has space again, or has freed the data of the files that were deleted in
//! the meantime.

use super::{Disks, VOTES_BYTES};
use keelfs_base::limits::FRAME_BODY_BYTES_MAX;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A follower counts as lagging for so long after it has refused entries. The leader retries sooner than that, so a
/// follower that still has no space refuses again, and counts as lagging without a gap.
const LAGGING_TIME: Duration = Duration::from_secs(10);

/// What the entries of a request contain, which decides how much of the reserve they may use.
#[derive(Clone, Copy)]
pub enum EntryContents {
    /// They may not use the last segment of the reserve.
    WithBodies,
    /// They may be deletions that free space, so they may use nearly all of the reserve.
    OnlyCommands,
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

impl Disks {
    /// Set space aside for entries. `None`: they do not fit. The caller must keep the result until the entries are
    /// durable.
    pub fn accept(self: &Arc<Disks>, bytes: u64, contents: EntryContents) -> Option<Accepted> {
        // Count the bytes at once. If they do not fit, dropping `accepted` subtracts them again.
        let accepted_before = self.accepted.fetch_add(bytes, Ordering::AcqRel);
        let accepted = Accepted { disks: self.clone(), bytes };
        let is_heartbeat = bytes == 0;
        if is_heartbeat {
            return Some(accepted);
        }
        let space = self.free_space();
        let usable = match contents {
            EntryContents::WithBodies => space.with_reserve,
            EntryContents::OnlyCommands => space.all.saturating_sub(VOTES_BYTES),
        };
        let fits = accepted_before + bytes <= usable;
        self.known.lock().refused = (!fits).then(Instant::now);
        if !fits {
            self.signal_shortage();
        }
        fits.then_some(accepted)
    }

    /// Wake the task of [`crate::repair::dead_bodies`].
    pub fn signal_shortage(&self) {
        self.shortage.notify_one();
    }

    /// Returns at once if there was a shortage since this last returned.
    pub async fn wait_for_shortage(&self) {
        self.shortage.notified().await;
    }

    /// Whether this node lags behind for lack of space.
    pub fn lags_behind(&self) -> bool {
        self.free_space().with_reserve < FRAME_BODY_BYTES_MAX as u64
            || self.known.lock().refused.is_some_and(|at| at.elapsed() < LAGGING_TIME)
    }
}
