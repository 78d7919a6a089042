//! Staggered Raft snapshots, so that the nodes are not all slowed down at once.
//!
//! All nodes have the same log, so a snapshot is due on all of them at the same entry. To write a large one, each node
//! waits for its *slot* of time, which is as long as a snapshot takes on a busy machine. Slots follow from cluster
//! time, so they need no messages. The leader does not use its slot, but waits until all followers have had theirs.
//!
//! Cost: a snapshot is delayed by up to one round of slots, so a restart may have more entries to replay.

use keelfs_fs::ClusterTime;
use std::time::Duration;

/// A slot lasts one second for each so many inodes. With fewer inodes, the slots have no length, and no node waits.
const INODES_PER_SECOND: u64 = 50_000;

#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The position of this node among the members, from 0.
    pub rank: u64,
    pub members: u64,
    pub leads: bool,
    pub inodes: u64,
}

impl Schedule {
    /// Whether to begin a snapshot at the cluster time `now`. It has been due for `waited`, by the monotonic clock.
    pub(crate) fn may_begin(self, now: ClusterTime, waited: Duration) -> bool {
        let slot = Duration::from_secs(self.inodes / INODES_PER_SECOND);
        // The wait may begin in the middle of a slot. So it takes one slot for each member, and one more, until all
        // followers have had a whole slot. The leader begins then, and so does a follower that has missed its slot
        // because cluster time stands still.
        let longest_wait = slot * (self.members + 1) as u32;
        if waited >= longest_wait {
            return true;
        }
        !self.leads && self.is_own_slot(now, slot)
    }

    /// Only the first half of the slot counts. A snapshot that begins later would mostly run in the next node's slot.
    /// `slot` must not be zero.
    fn is_own_slot(self, ClusterTime(now): ClusterTime, slot: Duration) -> bool {
        let slot_ns = slot.as_nanos() as u64;
        let current_rank = now / slot_ns % self.members;
        let is_first_half = now % slot_ns < slot_ns / 2;
        current_rank == self.rank && is_first_half
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: u64 = 5;
    const LEADER: u64 = 1;

    /// The seconds that each member waits if the snapshot is due for all at this time.
    fn begin(due: u64, inodes: u64) -> Vec<u64> {
        let seconds = Duration::from_secs;
        let begins = |rank| {
            let schedule = Schedule { rank, members: MEMBERS, leads: rank == LEADER, inodes };
            let now = |waited| ClusterTime(seconds(due + waited).as_nanos() as u64);
            (0..).find(|waited| schedule.may_begin(now(*waited), seconds(*waited))).unwrap()
        };
        (0..MEMBERS).map(begins).collect()
    }

    #[test]
    fn members_write_large_snapshots_one_after_the_other_and_the_leader_last() {
        for due in 1000..1200 {
            let begun = begin(due, 1_000_000);
            let mut in_order = begun.clone();
            in_order.sort_unstable();
            assert!(in_order.windows(2).all(|pair| pair[0] + 10 <= pair[1]), "due at {due}: {begun:?}");
            assert_eq!(begun[LEADER as usize], in_order[4], "due at {due}: {begun:?}");
        }
    }

    #[test]
    fn a_small_snapshot_is_written_when_it_is_due() {
        assert_eq!(begin(7, 10_000), [0; 5]);
    }
}
