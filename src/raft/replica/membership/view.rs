//! Builds the [`MembershipView`]: the membership, with which members respond and how far they lag.
//!
//! Before the leader changes the membership, it checks in a view that the future voters could still commit entries.
//! But a member that responded a second ago may be dead by now. So the leader builds a *fresh* view for that, in which
//! only new responses count. The [`Roster`], the list of members that users see, needs no such wait.

use crate::members::changes::MembershipView;
use crate::replica::Replica;
use keelfs_net::NodeId;
use keelfs_protocol::{Member, Roster, RosterEntry, TryError};
use std::time::{Duration, Instant};

/// How often the leader checks which members have responded.
pub(super) const ASK_EVERY: Duration = Duration::from_millis(20);

impl Replica {
    /// The leader's view. Only members that have responded since this call count as alive.
    pub(super) async fn fresh_view(&self) -> Result<MembershipView, TryError> {
        // A response alone does not show that a member can store a change: a new leader may have a response before it
        // knows how far the member's log reaches. The checks would then count a working member as lagging. So wait
        // until every member is known to be able to store the change, or until the timeout.
        self.fresh_view_when(|view| view.nodes.keys().all(|node| view.can_store_membership(*node))).await
    }

    /// Like [`Replica::fresh_view`], but waits only until `suffices` accepts the view. After a timeout, it returns the
    /// view anyway.
    pub(super) async fn fresh_view_when(
        &self,
        suffices: impl Fn(&MembershipView) -> bool,
    ) -> Result<MembershipView, TryError> {
        let begun = Instant::now();
        // A member that is down never responds, so the wait is limited to the longest election timeout. `silence_max`,
        // the silence after which a member counts as dead, is two such timeouts.
        let patience = self.silence_max / 2;
        loop {
            self.leading()?;
            // Only the responses since `begun` count.
            let view = self.view(begun.elapsed());
            if suffices(&view) || begun.elapsed() >= patience {
                return Ok(view);
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    /// This node's view now. The members that have responded within this time count as alive.
    pub(crate) fn view(&self, within: Duration) -> MembershipView {
        let due = self.parts.recent_commits.due(Instant::now());
        MembershipView::new(&self.parts.metrics.now(), &self.state(), &self.parts.log, &self.parts.disks, within, due)
    }

    /// The membership as this node knows it. Only a leader knows how far each member lags, and whether it responds.
    pub fn roster(&self) -> Roster {
        let view = self.view(self.silence_max);
        let state = self.state();
        let leads = self.leading().is_ok();
        let voters = view.voters.all();
        let entry = |(node, member): (&NodeId, &Member)| {
            let entry = RosterEntry {
                member: member.clone(),
                voter: voters.contains(node),
                incarnation: state.node_start(*node).map(|start| start.incarnation),
                // The state records for each member up to which index its log is durable. 0: nothing is recorded.
                holds: state.node_holds(*node).0,
                lag: view.lags.get(node).copied().filter(|_| leads),
                answers: leads.then(|| view.responding.contains(node)),
            };
            (*node, entry)
        };
        Roster {
            leader: *self.leader().borrow(),
            changing: view.voters.are_changing(),
            nodes: view.nodes.iter().map(entry).collect(),
        }
    }
}
