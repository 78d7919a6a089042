//! Whether a follower has space for the leader's entries.
//!
//! A follower with a full disk stores the entries in its *reserve*: empty segment files that the log has allocated for
//! that case. How much of the reserve an entry may use depends on whether it has a *body*, such as a write's data:
//!
//! * Entries with bodies are accepted until only the last segment of the reserve is left.
//! * Entries without bodies are accepted until [`VOTES_BYTES`] are left.
//!
//! Then the follower answers further entries with "full". It continues to vote, and catches up when it has space again,
//! or has freed the data of the files that were deleted in the meantime.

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
    /// As a follower, set space aside for so many bytes of entries. `None`: they do not fit, together with the entries
    /// that are accepted and not written yet. The caller must keep the result until the entries are durable.
    pub fn accept(self: &Arc<Disks>, bytes: u64, contents: EntryContents) -> Option<Accepted> {
        // Count the bytes at once. If they do not fit, dropping `accepted` subtracts them again.
        let accepted_before = self.accepted.fetch_add(bytes, Ordering::AcqRel);
        let accepted = Accepted { disks: self.clone(), bytes };
        let is_heartbeat = bytes == 0;
        if is_heartbeat {
            return Some(accepted);
        }
        let space = self.free_space();
        // `with_reserve` is the free space with the reserve except for its last segment, and `all` with all of it.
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

    /// Wake the task that frees the data of deleted files ([`crate::repair::dead_bodies`]), because this node had no
    /// space for entries or a Raft snapshot of the leader.
    pub fn signal_shortage(&self) {
        self.shortage.notify_one();
    }

    /// Wait for the next [`Disks::signal_shortage`]. Returns at once if there was one since this last returned.
    pub async fn wait_for_shortage(&self) {
        self.shortage.notified().await;
    }

    /// Whether this node lags behind for lack of space: the largest message with entries would not fit even with the
    /// part of the reserve that bodies may use, or the node has recently refused entries.
    pub fn lags_behind(&self) -> bool {
        self.free_space().with_reserve < FRAME_BODY_BYTES_MAX as u64
            || self.known.lock().refused.is_some_and(|at| at.elapsed() < LAGGING_TIME)
    }
}
