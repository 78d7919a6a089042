//! Keeps a command from taking effect long after it was sent, wherever it has waited.
//!
//! Each try names the newest cluster time that its client has heard of. The leader does not propose it if that is too
//! long ago, or before the last *barrier*: the moment at which a lock was taken from a holder whose changes may still be
//! on their way. The response has a newer time. A client whose caller still waits sends the command again.

use keelfs_base::timing::COMMAND_AGE_NS_MAX;
use keelfs_fs::{ClusterTime, Command};
use parking_lot::Mutex;

/// The term, and the time of its last barrier.
#[derive(Default)]
pub struct Barrier(Mutex<Option<(u64, ClusterTime)>>);

impl Barrier {
    /// The leader has given a command this time.
    pub fn note(&self, term: u64, command: &Command, time: ClusterTime) {
        if matches!(command, Command::EndSession { .. } | Command::Barrier) {
            let mut last = self.0.lock();
            *last = last.max(Some((term, time)));
        }
    }

    /// `applied`: the time of the leader's state, which has all entries of earlier terms. Any of these may be a barrier.
    pub fn admits(&self, term: u64, applied: ClusterTime, heard: ClusterTime) -> bool {
        let mut last = self.0.lock();
        last.take_if(|(of, _)| *of < term);
        let (_, barrier) = last.get_or_insert((term, applied));
        heard >= *barrier && heard.0.saturating_add(COMMAND_AGE_NS_MAX) >= applied.0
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
        barrier.note(1, &Command::Barrier, time(21));
        barrier.note(1, &Command::CloseSession, time(22));
        assert_eq!([oldest(1, 23), oldest(2, 24), oldest(2, 25)], [21, 24, 24].map(Some));
    }
}
