//! The changes of the membership that a leader makes by itself.
//!
//! A new node is a *learner* first: it receives the log, and does not vote. The membership records what the learner is
//! to become, its *target role* (the field `becomes`). For example, node 4 was added with the target role "instead of
//! node 3". When node 4 has caught up, the leader makes it a voter and removes node 3, in one change.
//!
//! A change of the voters takes two entries: the first has both the old and the new set of voters (*joint consensus*),
//! and the second only the new set. If a leader fails between the two, the next leader finishes the change.

use super::view::MembershipView;
use keelfs_net::NodeId;
use keelfs_protocol::TargetRole;

/// A step that a leader makes without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// Append the second entry of a change of the voters, which ends the joint consensus.
    Finish,
    /// Make the learner `node` a voter, and remove the member `instead` that it replaces.
    Promote { node: NodeId, instead: Option<NodeId> },
}

impl MembershipView {
    /// The step that the leader should make now by itself, if there is one.
    pub fn due(&self) -> Option<MembershipStep> {
        // The membership changes by one entry at a time, so its last entry must be committed first.
        if !self.committed {
            return None;
        }
        if self.voters.are_changing() {
            return Some(MembershipStep::Finish);
        }
        let voters = self.voters.all();
        let mut learners = self.nodes.iter().filter(|(node, _)| !voters.contains(node));
        learners.find_map(|(node, member)| self.due_promotion(*node, member.becomes))
    }

    /// The promotion of this learner, if its target role asks for one and the promotion is safe now.
    fn due_promotion(&self, node: NodeId, becomes: TargetRole) -> Option<MembershipStep> {
        let instead = match becomes {
            TargetRole::Learner => return None,
            TargetRole::Voter => None,
            // The old node may have been removed meanwhile.
            TargetRole::Instead(old) => Some(old).filter(|old| self.nodes.contains_key(old)),
        };
        let after = self.voters_with(node, instead);
        // A check names the change as `what` in the text of its refusal. Here that text is discarded.
        let what = "this";
        // `must_be_promotable` checks the present voters plus the learner. But the member that the learner replaces
        // leaves in the same change, so the voters `after` must have a working majority without that member. A majority
        // of them must also have, or be able to fetch, the bodies that witnesses have freed (`must_keep_data`).
        let is_safe = self.must_be_promotable(node).is_ok()
            && self.must_have_working_majority(&after, what).is_ok()
            && self.must_keep_data(&after, what).is_ok();
        is_safe.then_some(MembershipStep::Promote { node, instead })
    }
}
