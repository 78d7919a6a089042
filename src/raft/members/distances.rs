//! How far the other members are from the leader, which measures the round trip of each heartbeat.
//!
//! Distances guide the choice of a successor, and tell what a [lease](crate::leases) costs. Safety depends on none of
//! them.

use super::voters::Voters;
use keelfs_base::round_trip::RoundTrips;
use keelfs_base::timing::NEAR_TIME;
use keelfs_net::NodeId;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// The last round trips to each member, from the times at which this node has led.
#[derive(Default)]
pub struct Distances(Mutex<BTreeMap<NodeId, RoundTrips>>);

impl Distances {
    pub fn record(&self, node: NodeId, round_trip: Duration) {
        self.0.lock().entry(node).or_default().record(round_trip);
    }

    /// `None`: the member has answered no heartbeat of this process.
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.0.lock().get(&node)?.shortest()
    }

    /// How much longer a change takes if the leader `own` waits for `node`, and not only for the nearest majority. Zero
    /// if that is little or unknown.
    pub fn beyond_majority(&self, node: NodeId, own: NodeId, voters: &Voters) -> Duration {
        let round_trip = |member| if member == own { Some(Duration::ZERO) } else { self.round_trip(member) };
        // `reached` finds the greatest value that a majority has, and the shortest round trip is wanted.
        let Some(Reverse(to_majority)) = voters.reached(|voter| round_trip(voter).map(Reverse)) else {
            return Duration::ZERO;
        };
        let beyond = round_trip(node).unwrap_or_default().saturating_sub(to_majority);
        if beyond > NEAR_TIME { beyond } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::{Membership, StoredMembership};
    use keelfs_protocol::Member;

    /// What waiting for the nodes 2 and 3 costs the leader 1, if they are so many milliseconds away.
    fn costs(round_trips: [u64; 2]) -> [u128; 2] {
        let nodes = BTreeMap::from([1, 2, 3].map(|node| (node, Member::default())));
        let membership = Membership::new(vec![[1, 2, 3].into()], nodes).unwrap();
        let voters = Voters::of(&StoredMembership::new(None, membership));
        let distances = Distances::default();
        for (node, milliseconds) in (2..).zip(round_trips) {
            distances.record(node, Duration::from_millis(milliseconds));
        }
        [2, 3].map(|node| distances.beyond_majority(node, 1, &voters).as_millis())
    }

    #[test]
    fn only_a_node_that_is_much_farther_than_the_majority_costs_time() {
        assert_eq!(costs([1, 81]), [0, 80]);
        assert_eq!(costs([1, 5]), [0, 0], "one site");
        assert_eq!(costs([80, 81]), [0, 0], "the majority is far too");
    }
}
