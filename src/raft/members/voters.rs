//! The voters of a membership, and what a majority of them agrees on.

use crate::base::types::StoredMembership;
use keelfs_net::NodeId;
use std::collections::BTreeSet;

/// One set of voters, or the old and the new set during joint consensus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters(Vec<BTreeSet<NodeId>>);

impl Voters {
    pub fn of(membership: &StoredMembership) -> Voters {
        Voters(membership.membership().get_joint_config().clone())
    }

    /// Whether this node knows no membership yet.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn are_changing(&self) -> bool {
        self.0.len() > 1
    }

    pub fn all(&self) -> BTreeSet<NodeId> {
        self.0.iter().flatten().copied().collect()
    }

    /// Without any set, the result is `true`: a caller that may know no membership yet must check [`Voters::is_empty`]
    /// first.
    pub fn have_majority(&self, condition: impl Fn(NodeId) -> bool) -> bool {
        self.0.iter().all(|voters| voters.iter().filter(|node| condition(**node)).count() > voters.len() / 2)
    }

    /// The greatest value that a majority reaches or exceeds. For example, three voters with the values 10, 20 and 30
    /// reach 20. Voters without a value do not count. `None`: no majority has a value.
    pub fn reached<T: Ord>(&self, value: impl Fn(NodeId) -> Option<T>) -> Option<T> {
        let mut reached_by_each_set = self.0.iter().map(|voters| reached_by_set(voters, &value));
        let mut lowest = reached_by_each_set.next().flatten()?;
        for reached in reached_by_each_set {
            lowest = lowest.min(reached?);
        }
        Some(lowest)
    }
}

fn reached_by_set<T: Ord>(voters: &BTreeSet<NodeId>, value: impl Fn(NodeId) -> Option<T>) -> Option<T> {
    let mut descending: Vec<T> = voters.iter().filter_map(|node| value(*node)).collect();
    descending.sort_unstable_by(|a, b| b.cmp(a));
    descending.into_iter().nth(voters.len() / 2)
}

impl<const N: usize> From<[BTreeSet<NodeId>; N]> for Voters {
    fn from(sets: [BTreeSet<NodeId>; N]) -> Voters {
        Voters(sets.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(sets: &[&[NodeId]]) -> Voters {
        Voters(sets.iter().map(|set| set.iter().copied().collect()).collect())
    }

    #[test]
    fn a_majority_is_more_than_half_of_each_set() {
        let have_majority =
            |sets: &[&[NodeId]], nodes: &[NodeId]| voters(sets).have_majority(|node| nodes.contains(&node));
        assert!(have_majority(&[&[1]], &[1]));
        assert!(!have_majority(&[&[1, 2]], &[1]));
        assert!(have_majority(&[&[1, 2, 3, 4, 5]], &[1, 4, 5]));
        assert!(!have_majority(&[&[1, 2, 3], &[3, 4, 5]], &[1, 2, 3]));
    }

    #[test]
    fn a_majority_reaches_the_value_of_its_last_member() {
        let reached =
            |sets: &[&[NodeId]], values: &[u64]| voters(sets).reached(|node| values.get(node as usize - 1).copied());
        let five: &[&[NodeId]] = &[&[1, 2, 3, 4, 5]];
        assert_eq!(reached(five, &[10, 11, 12, 13, 14]), Some(12));
        assert_eq!(reached(five, &[10, 900, 11, 900, 12]), Some(12), "two are ahead");
        assert_eq!(reached(five, &[0, 11, 0, 12, 13]), Some(11), "two are behind");
        assert_eq!(reached(five, &[900, 11, 12]), Some(11), "three values: the majority needs all of them");
        assert_eq!(reached(five, &[12, 12]), None);
        assert_eq!(reached(&[&[1, 2, 3], &[3, 4, 5]], &[20, 20, 20, 10, 10]), Some(10));
        assert_eq!(reached(&[&[1]], &[7, 900]), Some(7), "node 2 has no vote");
        assert_eq!(reached(&[], &[7]), None);
    }
}
