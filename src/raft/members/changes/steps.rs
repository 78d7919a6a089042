//! The changes of the membership that a leader makes by itself.

use super::view::MembershipView;
use keelfs_net::NodeId;
use keelfs_protocol::TargetRole;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// End the joint consensus.
    Finish,
    /// Make the learner `node` a voter, and remove the member `instead` that it replaces.
    Promote { node: NodeId, instead: Option<NodeId> },
}

impl MembershipView {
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

    fn due_promotion(&self, node: NodeId, becomes: TargetRole) -> Option<MembershipStep> {
        let instead = match becomes {
            TargetRole::Learner => return None,
            TargetRole::Voter => None,
            // The old node may have been removed meanwhile.
            TargetRole::Instead(old) => Some(old).filter(|old| self.nodes.contains_key(old)),
        };
        let after = self.voters_with(node, instead);
        // The text of a refusal is discarded.
        let what = "this";
        // `must_be_promotable` checks the present voters plus the learner. But the member that the learner replaces
        // leaves in the same change, so the voters `after` are checked too.
        let is_safe = self.must_be_promotable(node).is_ok()
            && self.must_have_working_majority(&after, what).is_ok()
            && self.must_keep_data(&after, what).is_ok();
        is_safe.then_some(MembershipStep::Promote { node, instead })
    }
}
