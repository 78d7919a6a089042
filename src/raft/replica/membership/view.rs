//! Builds the [`MembershipView`], and the [`Roster`] that users see.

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
        // A new leader may have a response before it knows how far the member's log reaches. The checks would then
        // count a working member as lagging. So wait until every member is known to be able to store the change, or
        // until the timeout.
        self.fresh_view_when(|view| view.nodes.keys().all(|node| view.can_store_membership(*node))).await
    }

    /// Like [`Replica::fresh_view`], but waits only until `suffices` accepts the view. After a timeout, it returns the
    /// view anyway.
    pub(super) async fn fresh_view_when(
        &self,
        suffices: impl Fn(&MembershipView) -> bool,
    ) -> Result<MembershipView, TryError> {
        let begun = Instant::now();
        // A member that is down never responds, so the wait is limited to the longest election timeout.
        let patience = self.silence_max / 2;
        loop {
            self.leading()?;
            let view = self.view(begun.elapsed());
            if suffices(&view) || begun.elapsed() >= patience {
                return Ok(view);
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    /// The members that have responded within this time count as alive.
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
