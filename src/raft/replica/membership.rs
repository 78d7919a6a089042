//! How a leader changes the membership. The rules are in [`crate::members::changes`].
//!
//! Decision: before a leader is removed, it transfers leadership. Cost: one more change of leaders. openraft can also
//! remove its own leader, but this has been less reliable (its issues 2091 and 2098).

use super::Replica;
use crate::base::errors::TryError;
use crate::base::types::{Member, TargetRole};
use crate::members::changes::{Changes, MemberChange, MemberChanged, MemberError, Roster, RosterEntry, Step, View};
use crate::members::changes::{member_name, why_not};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_fs::{Command, NodeCommand, Outcome, Reply, Request};
use keelfs_net::{NodeAddress, NodeId};
use openraft::ChangeMembers;
use openraft::raft::Precondition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How often the leader checks which members have responded.
const ASK_EVERY: Duration = Duration::from_millis(20);
/// From this format of the state on, all nodes can resolve names.
const NAMES_FORMAT: u32 = 3;
/// How long the nodes may take to agree on a format, after the last of them was upgraded or the cluster was founded.
const FORMAT_TIME: Duration = Duration::from_secs(3);

/// How long another change of the membership may take.
const OTHER_CHANGE_TIME: Duration = Duration::from_secs(5);

impl Replica {
    /// Leader only: make a change. On return it is committed.
    #[inline(never)]
    pub fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<MemberChanged, MemberError>> {
        Box::pin(async move {
            let view = self.fresh_view().await?;
            match change {
                MemberChange::Add { address, name, becomes } => self.add(&view, address.into(), name, becomes).await,
                MemberChange::AddNamed { place, name, becomes } => self.add(&view, place, name, becomes).await,
                MemberChange::Promote { node } if view.voters.all().contains(&node) => Ok(MemberChanged::Nothing(node)),
                MemberChange::Promote { node } => {
                    view.may_promote(node)?;
                    self.change(&view, ChangeMembers::AddVoterIds(BTreeSet::from([node]))).await?;
                    Ok(MemberChanged::Promoted(node))
                }
                MemberChange::Remove { node } => {
                    view.may_remove(node)?;
                    self.remove_member(&view, node).await
                }
                MemberChange::Move { node, place } => {
                    let address = self.storable(place).await?;
                    let Some(member) = view.may_move(node, &address)? else {
                        return Ok(MemberChanged::Nothing(node));
                    };
                    self.change(&view, ChangeMembers::SetNodes(BTreeMap::from([(node, member)]))).await?;
                    Ok(MemberChanged::Moved(node))
                }
            }
        })
    }

    async fn add(
        &self,
        view: &View,
        address: NodeAddress,
        name: String,
        becomes: TargetRole,
    ) -> Result<MemberChanged, MemberError> {
        let (address, name) = (self.storable(address).await?, member_name(&name)?);
        view.may_add(&address, becomes)?;
        let node = match self.propose_own(NodeCommand::Allocate).await? {
            Ok(Reply::Node(node)) => node,
            other => return Err(MemberError::Refused(format!("cannot allocate a node id: {other:?}"))),
        };
        let member = Member { address: address.to_string(), name, becomes };
        let until = Instant::now() + OTHER_CHANGE_TIME;
        loop {
            // Another change may have been made meanwhile, or be in progress. The number that was allocated should not
            // be lost.
            let view = self.view(self.silence_max);
            let added = match view.may_add(&address, becomes) {
                Ok(()) => self.change(&view, ChangeMembers::AddNodes(BTreeMap::from([(node, member.clone())]))).await,
                Err(why) => Err(why),
            };
            match added {
                Err(MemberError::InProgress) if Instant::now() < until => tokio::time::sleep(ASK_EVERY).await,
                added => return added.map(|_| MemberChanged::Added(node)),
            }
        }
    }

    /// Nodes of earlier releases cannot resolve names. A new cluster takes a moment to find out that it has none of
    /// them.
    async fn storable(&self, address: NodeAddress) -> Result<NodeAddress, MemberError> {
        if matches!(address, NodeAddress::At(_)) {
            return Ok(address);
        }
        let mut applied = self.applied();
        let raised = applied.wait_for(|_| self.state().format() >= NAMES_FORMAT);
        if matches!(tokio::time::timeout(FORMAT_TIME, raised).await, Ok(Ok(_))) {
            return Ok(address);
        }
        address.looked_up().await.map(NodeAddress::At).map_err(|e| MemberError::Refused(e.to_string()))
    }

    /// The members' addresses as the membership contains them. Some may be names.
    pub fn places(&self) -> BTreeMap<NodeId, NodeAddress> {
        let membership = self.parts.reports.membership();
        membership.nodes().filter_map(|(node, member)| Some((*node, member.address.parse().ok()?))).collect()
    }

    /// The address of this node in the newest membership that it has heard of. The leader may not reach it there yet.
    pub fn own_place(&self) -> Option<NodeAddress> {
        self.parts.admission.newest_membership().get_node(&self.id())?.address.parse().ok()
    }

    /// Leader only: make the next step that is due without a request. `true`: something was changed.
    pub async fn tend_members(&self) -> Result<bool, MemberError> {
        if self.leading().is_err() || self.view(self.silence_max).due().is_none() {
            return Ok(false);
        }
        let view = self.fresh_view().await?;
        let Some(step) = view.due() else { return Ok(false) };
        if let Step::Promote { instead: Some(old), .. } = step
            && old == view.own
            && self.transfer_to_successor().await.is_some()
        {
            return Ok(false);
        }
        match step {
            Step::Finish => tracing::info!("finishing a change of the membership"),
            Step::Promote { node, instead: None } => tracing::info!("node {node} has caught up and becomes a voter"),
            Step::Promote { node, instead: Some(old) } => {
                tracing::info!("node {node} has caught up and replaces node {old}")
            }
        }
        self.change(&view, step.changes()).await?;
        Ok(true)
    }

    async fn remove_member(&self, view: &View, node: NodeId) -> Result<MemberChanged, MemberError> {
        if node == view.own
            && let Some(leader) = self.transfer_to_successor().await
        {
            return Err(self.not_leader(Some(leader)).into());
        }
        let change = if view.voters.all().contains(&node) {
            ChangeMembers::RemoveVoters(BTreeSet::from([node]))
        } else {
            ChangeMembers::RemoveNodes(BTreeSet::from([node]))
        };
        self.change(view, change).await?;
        Ok(MemberChanged::Removed(node))
    }

    /// Make all steps of a change, if the membership is still the one that was checked.
    async fn change(&self, view: &View, changes: Changes) -> Result<(), MemberError> {
        let (raft, last_membership_log_id) = (self.raft.clone(), view.entry);
        let guard = Precondition::LastMembershipLogId { last_membership_log_id };
        // A task of its own makes both steps even if the caller is cancelled.
        let changed = tokio::spawn(async move { raft.change_membership_if(changes, false, [guard]).await });
        match changed.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(why_not(error, view.entry, *self.parts.reports.membership().log_id())),
            Err(_) => Err(TryError::Unknown.into()),
        }
    }

    /// The leader's view. Only members that have responded since this call count as alive.
    async fn fresh_view(&self) -> Result<View, TryError> {
        let (begun, patience) = (Instant::now(), self.silence_max / 2);
        loop {
            self.leading()?;
            let view = self.view(begun.elapsed());
            if view.responding.len() == view.nodes.len() || begun.elapsed() >= patience {
                return Ok(view);
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    fn view(&self, within: Duration) -> View {
        View::new(&self.parts.reports.now(), &self.state(), &self.parts.log, within)
    }

    /// The membership as this node knows it.
    pub fn roster(&self) -> Roster {
        let (view, state, leads) = (self.view(self.silence_max), self.state(), self.leading().is_ok());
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

    pub(super) async fn propose_own(&self, command: NodeCommand) -> Result<Outcome, TryError> {
        self.propose(Request::sessionless(Command::Node(command)), Bytes::new()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Timing, Tuning};
    use keelfs_log::Log;
    use keelfs_net::{Identity, Start};
    use std::net::SocketAddr;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_change_that_was_checked_against_an_older_membership_is_refused() {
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
        replica.shutdown().await;
    }
}
