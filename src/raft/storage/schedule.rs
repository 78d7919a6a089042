//! Staggered snapshots: all nodes have the same log, so a snapshot is due on all of them at the same entry.
//!
//! To write a large one, each node waits for its slot. Slots follow from cluster time, which is the same on all nodes,
//! so they need no messages. The leader goes last. A slot is as long as a snapshot takes on a busy machine. Cost: a
//! restart may have to replay the entries of one round of slots more.

use keelfs_fs::ClusterTime;
use std::time::Duration;

/// A slot lasts one second for each so many inodes. A smaller state is written at once.
const INODES_PER_SECOND: u64 = 50_000;

/// What decides when it is this node's slot.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The position of this node among the members, from 0.
    pub rank: u64,
    pub members: u64,
    pub leads: bool,
    /// In the state.
    pub inodes: u64,
}

impl Schedule {
    /// Whether to begin at this cluster time, after a wait that is measured by this node's steady clock.
    pub fn may_begin(self, now: ClusterTime, waited: Duration) -> bool {
        let slot = Duration::from_secs(self.inodes / INODES_PER_SECOND);
        // By then all others have had their slot. Cluster time alone would not do: it may stand still.
        let round = slot * (self.members + 1) as u32;
        waited >= round || (!self.leads && self.is_ours(now, slot))
    }

    /// Only the first half of a slot: a snapshot that begins later ends in the next one.
    fn is_ours(self, ClusterTime(now): ClusterTime, slot: Duration) -> bool {
        let slot = slot.as_nanos() as u64;
        now / slot % self.members == self.rank && now % slot < slot / 2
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
