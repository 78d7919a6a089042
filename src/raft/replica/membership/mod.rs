//! How a leader changes the membership. The rules are in [`crate::members::changes`].
//!
//! The leader waits for fresh responses of the members, builds a [`MembershipView`], and checks the change against it.
//! openraft then makes the change, but only if the membership is still the one that was checked.
//!
//! Decision: a leader that is to be removed first tries to transfer leadership. Cost: one more change of leaders. Only
//! if the transfer fails does openraft remove its own leader, which has been less reliable (its issues 2091 and 2098).

mod adding;
mod addresses;
mod entries;
mod steps;
mod view;

use super::Replica;
use crate::members::changes::{MemberError, MembershipStep, MembershipView};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_fs::{Command, NodeCommand, Outcome, Request};
use keelfs_net::NodeId;
use keelfs_protocol::{MemberChange, MemberChanged, TryError};
use openraft::ChangeMembers;
use std::collections::{BTreeMap, BTreeSet};

impl Replica {
    /// Leader only: make a change. On return it is committed.
    #[inline(never)]
    pub fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<MemberChanged, MemberError>> {
        Box::pin(async move {
            let view = self.fresh_view().await?;
            match change {
                // Three variants add a node, because a variant that earlier releases decode cannot get further fields.
                MemberChange::Add { address, name, becomes } => {
                    self.add(&view, address.into(), name, becomes, None).await
                }
                MemberChange::AddNamed { place, name, becomes } => self.add(&view, place, name, becomes, None).await,
                MemberChange::AddAs { place, name, becomes, kind } => {
                    self.add(&view, place, name, becomes, Some(kind)).await
                }
                MemberChange::Promote { node } if view.voters.all().contains(&node) => Ok(MemberChanged::Nothing(node)),
                MemberChange::Promote { node } => {
                    view.may_promote(node)?;
                    self.make_step(&view, MembershipStep::Promote { node, instead: None }).await?;
                    Ok(MemberChanged::Promoted(node))
                }
                MemberChange::Remove { node } => self.remove(&view, node, BTreeSet::new()).await,
                MemberChange::RemoveWith { node, others } => self.remove(&view, node, others).await,
                MemberChange::Lead { node } => self.let_lead(&view, node).await,
                MemberChange::Move { node, place: address } => {
                    let Some(member) = view.may_move(node, &address)? else {
                        return Ok(MemberChanged::Nothing(node));
                    };
                    self.change(&view, ChangeMembers::SetNodes(BTreeMap::from([(node, member)]))).await?;
                    Ok(MemberChanged::Moved(node))
                }
            }
        })
    }

    /// Transfer leadership to `node`. Succeeds only if that node leads afterwards.
    async fn let_lead(&self, view: &MembershipView, node: NodeId) -> Result<MemberChanged, MemberError> {
        if node == view.own {
            return Ok(MemberChanged::Nothing(node));
        }
        view.may_lead(node)?;
        self.wait_for_restarted_voters().await;
        match self.transfer_to_one_of(|voter| voter == node).await {
            Some(leader) if leader == node => Ok(MemberChanged::Nothing(node)),
            Some(leader) => Err(format!("node {leader} has won the election instead: try again").into()),
            None => Err(format!("node {node} has not been elected in time: see `keelfs status`").into()),
        }
    }

    /// If this leader is to be removed and transfers leadership, nothing is removed. The caller must then repeat the
    /// request at the new leader.
    async fn remove(
        &self,
        view: &MembershipView,
        node: NodeId,
        others: BTreeSet<NodeId>,
    ) -> Result<MemberChanged, MemberError> {
        let leaving: BTreeSet<NodeId> = others.into_iter().chain([node]).collect();
        view.may_remove(&leaving)?;
        if leaving.contains(&view.own)
            && let Some(leader) = self.transfer_to_one_of(|voter| !leaving.contains(&voter)).await
        {
            return Err(self.not_leader(Some(leader)).into());
        }
        let voters = view.voters.all();
        // `may_remove` accepts only voters or only learners, so one node tells which they are.
        let are_voters_leaving = voters.contains(&node);
        if are_voters_leaving {
            self.change_voters(view, &voters - &leaving).await?;
        } else {
            self.change(view, ChangeMembers::RemoveNodes(leaving)).await?;
        }
        Ok(MemberChanged::Removed(node))
    }

    /// Propose a command of the cluster itself, which belongs to no session.
    pub(super) async fn propose_own(&self, command: NodeCommand) -> Result<Outcome, TryError> {
        self.propose(Request::sessionless(Command::Node(command)), Bytes::new()).await
    }
}

#[cfg(test)]
mod tests {
    use super::view::ASK_EVERY;
    use super::*;
    use crate::{Timing, Tuning};
    use keelfs_log::Log;
    use keelfs_net::{Identity, Start};
    use keelfs_protocol::Member;
    use std::net::SocketAddr;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_change_whose_check_is_outdated_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let start = Start { incarnation: 1, run: 1, ..Start::default() };
        let own = Identity { cluster: uuid::Uuid::from_u128(1), node: Some(1), start, keys: None };
        let address = |node: u8| SocketAddr::from(([127, 0, 0, node], 1));
        let members = BTreeMap::from([(1, address(1))]);
        let log = Log::open(directory.path()).unwrap();
        let replica = Replica::start_tuned(own, log, members.clone(), Timing::default(), Tuning::default()).await;
        let replica = replica.unwrap();
        replica.initialize(members).await.unwrap();
        let add = |node: NodeId| ChangeMembers::AddNodes(BTreeMap::from([(node, Member::at(address(node as u8)))]));
        let committed = async || loop {
            match replica.fresh_view().await {
                Ok(view) if view.committed => return view,
                _ => tokio::time::sleep(ASK_EVERY).await,
            }
        };
        let checked = committed().await;
        replica.change(&checked, add(2)).await.unwrap();
        let refused = replica.change(&checked, add(3)).await;
        assert!(matches!(&refused, Err(MemberError::InProgress)), "{refused:?}");
        replica.change(&committed().await, add(3)).await.unwrap();

        // Node 2 does not run, so the cluster would stop.
        let view = committed().await;
        let promotion = replica.make_step(&view, MembershipStep::Promote { node: 2, instead: None });
        let refused = tokio::time::timeout(Duration::from_secs(60), promotion).await;
        assert!(matches!(&refused, Ok(Err(MemberError::Refused(_)))), "{refused:?}");
        replica.shutdown().await;
    }
}
