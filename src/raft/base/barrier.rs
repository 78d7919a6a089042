//! Keeps a command from taking effect long after it was sent, wherever it has waited.
//!
//! For example, client A holds a lock and sends a write, which the network delays. A's session expires, and client B
//! gets the lock. A's write must not be executed now. A *barrier* is such a moment, at which a lock was taken from a
//! holder whose changes may still be in flight.
//!
//! Each attempt of a command carries the newest cluster time that its client has heard of. The attempt is *late* if
//! that time is too long ago, or before the last barrier. The leader refuses it, and responds with a newer time. If the
//! program that made the call is still waiting, the client sends the command again with that time.

use keelfs_base::timing::COMMAND_AGE_NS_MAX;
use keelfs_fs::{ClusterTime, Command};
use parking_lot::Mutex;

/// The last barrier that this node has set as the leader.
#[derive(Default)]
pub struct Barrier(Mutex<Option<LastBarrier>>);

/// Ordered by term, and then by time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LastBarrier {
    term: u64,
    time: ClusterTime,
}

impl Barrier {
    /// Raise the barrier to `time`, the stamp of this command, if the command sets one.
    pub(crate) fn raise_for(&self, term: u64, command: &Command, time: ClusterTime) {
        if matches!(command, Command::EndSession { .. } | Command::Barrier) {
            let mut last = self.0.lock();
            // Commands are stamped concurrently, so an earlier barrier may arrive here after a later one.
            *last = last.max(Some(LastBarrier { term, time }));
        }
    }

    /// Whether the leader of `term` may propose an attempt whose client has heard of the cluster time `heard`.
    /// `applied` is the cluster time of the leader's state, which must contain all entries of earlier terms.
    pub fn admits(&self, term: u64, applied: ClusterTime, heard: ClusterTime) -> bool {
        let mut last = self.0.lock();
        // This node does not know the barriers of earlier leaders. But each of those is the stamp of an entry, and so
        // is not later than `applied`.
        last.take_if(|barrier| barrier.term < term);
        let barrier = last.get_or_insert(LastBarrier { term, time: applied });

        let is_recent = heard.0.saturating_add(COMMAND_AGE_NS_MAX) >= applied.0;
        heard >= barrier.time && is_recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_try_is_late_after_a_barrier_after_an_election_and_after_ten_seconds() {
        let (barrier, time) = (Barrier::default(), |seconds: u64| ClusterTime(seconds * 1_000_000_000));
        let oldest = |term, applied| (0..100).find(|heard| barrier.admits(term, time(applied), time(*heard)));
        assert_eq!([oldest(1, 3), oldest(1, 9), oldest(1, 20)], [3, 3, 10].map(Some));
        barrier.raise_for(1, &Command::Barrier, time(21));
        barrier.raise_for(1, &Command::CloseSession, time(22));
        assert_eq!([oldest(1, 23), oldest(2, 24), oldest(2, 25)], [21, 24, 24].map(Some));
    }
}
