//! How a leader changes the membership. The rules are in [`crate::members::changes`].
//!
//! Each change has the same steps. For example, to remove node 3, the leader waits for fresh responses of the members,
//! and builds a [`MembershipView`]: the membership, with which members respond and how far they lag. From the view, it
//! checks that the remaining voters would work. openraft then makes the change, but only if the membership is still the
//! one that was checked.
//!
//! The voters change by *joint consensus*, in two entries. The first has both the old and the new set of voters, and
//! the second only the new set.
//!
//! Decision: before a leader is removed, it transfers leadership. Cost: one more change of leaders. openraft can also
//! remove its own leader, but this has been less reliable (its issues 2091 and 2098).

use super::Replica;
use crate::base::types::{LogId, Membership, Payload, Types};
use crate::members::changes::{Changes, MemberError, MembershipStep, MembershipView};
use crate::members::changes::{member_name, to_member_error};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_fs::{Command, NodeCommand, Outcome, Reply, Request, WITNESSES_FORMAT};
use keelfs_net::{NodeAddress, NodeId};
use keelfs_protocol::{Member, MemberChange, MemberChanged, NodeKind, Roster, RosterEntry, TargetRole, TryError};
use openraft::ChangeMembers;
use openraft::raft::Precondition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How often the leader checks which members have responded.
const ASK_EVERY: Duration = Duration::from_millis(20);
/// From this format of the state on, all nodes can resolve host names in the addresses of members.
const NAMES_FORMAT: u32 = 3;
/// How long the nodes may take to agree on a format, after the last of them was upgraded or the cluster was founded.
const FORMAT_TIME: Duration = Duration::from_secs(3);

/// How long another change of the membership may take.
const OTHER_CHANGE_TIME: Duration = Duration::from_secs(5);
/// openraft's parameter `retain`: a removed voter leaves the cluster, and does not stay as a learner.
const KEEP_AS_LEARNERS: bool = false;

impl Replica {
    /// Leader only: make a change. On return it is committed.
    #[inline(never)]
    pub fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<MemberChanged, MemberError>> {
        Box::pin(async move {
            let view = self.fresh_view().await?;
            match change {
                // `address` and `place` both say where the node listens, but only `place` may be a host name. `becomes`
                // is the role that the node gets when it has caught up.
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
                MemberChange::Move { node, place } => {
                    let address = self.storable_address(place).await?;
                    // `None` means that the member has this address already.
                    let Some(member) = view.may_move(node, &address)? else {
                        return Ok(MemberChanged::Nothing(node));
                    };
                    self.change(&view, ChangeMembers::SetNodes(BTreeMap::from([(node, member)]))).await?;
                    Ok(MemberChanged::Moved(node))
                }
            }
        })
    }

    /// Add a learner with a new node id. `kind` is `None` if the user has not chosen one.
    async fn add(
        &self,
        view: &MembershipView,
        address: NodeAddress,
        name: String,
        becomes: TargetRole,
        kind: Option<NodeKind>,
    ) -> Result<MemberChanged, MemberError> {
        let address = self.storable_address(address).await?;
        let name = member_name(&name)?;
        view.may_add(&address, becomes)?;
        let node = match kind.unwrap_or(view.default_kind(becomes)) {
            NodeKind::Data => self.allocate(NodeCommand::Allocate).await?,
            NodeKind::Witness => self.allocate_witness(view, becomes).await?,
        };
        let member = Member { address: address.to_string(), name, becomes };

        // Allocating the id has taken an entry, and the membership may have changed meanwhile. So check again, with a
        // new view. That view need not wait for fresh responses, because `may_add` does not ask who is alive.
        // If another change is in progress, wait for it, because a refusal would waste the id.
        let until = Instant::now() + OTHER_CHANGE_TIME;
        loop {
            let view = self.view(self.silence_max);
            let added = match view.may_add(&address, becomes) {
                Ok(()) => self.change(&view, ChangeMembers::AddNodes(BTreeMap::from([(node, member.clone())]))).await,
                Err(why) => Err(why),
            };
            match added {
                Err(MemberError::InProgress) if Instant::now() < until => tokio::time::sleep(ASK_EVERY).await,
                added => return added.map(|()| MemberChanged::Added(node)),
            }
        }
    }

    /// Propose a command that allocates a node id, and return the id.
    async fn allocate(&self, command: NodeCommand) -> Result<NodeId, MemberError> {
        match self.propose_own(command).await? {
            Ok(Reply::Node(node)) => Ok(node),
            other => Err(MemberError::Refused(format!("cannot allocate a node id: {other:?}"))),
        }
    }

    async fn allocate_witness(&self, view: &MembershipView, becomes: TargetRole) -> Result<NodeId, MemberError> {
        view.may_add_witness(becomes)?;
        if !self.reaches_format(WITNESSES_FORMAT).await {
            return Err(MemberError::Refused(format!(
                "a witness needs format {WITNESSES_FORMAT} of the state: first upgrade all nodes, and start them"
            )));
        }
        let node = self.allocate(NodeCommand::AllocateWitness).await?;
        // A witness needs no bodies up to the *horizon*, the index up to which enough data nodes have them. The horizon
        // stands still while there is no witness. So raise it now, or the first witness would begin to copy all data.
        let replica = self.clone();
        // `raise_horizon` holds a lock, so that the voters do not change before its entry is applied. If the caller
        // were cancelled, the lock would be released with the entry still under way. A task of its own prevents that.
        let raised = tokio::spawn(async move { replica.raise_horizon(&replica.view(replica.silence_max)).await });
        raised.await.unwrap_or(Err(TryError::Unknown))?;
        Ok(node)
    }

    /// Whether the state has this format, or gets it soon. A new cluster takes a moment to find out that it has no
    /// nodes of earlier releases.
    async fn reaches_format(&self, format: u32) -> bool {
        let mut applied = self.applied();
        let raised = applied.wait_for(|_| self.state().format() >= format);
        matches!(tokio::time::timeout(FORMAT_TIME, raised).await, Ok(Ok(_)))
    }

    /// The form of `address` that the membership may contain. A host name is resolved now if the cluster may have nodes
    /// of earlier releases, which cannot resolve names.
    async fn storable_address(&self, address: NodeAddress) -> Result<NodeAddress, MemberError> {
        if matches!(address, NodeAddress::At(_)) || self.reaches_format(NAMES_FORMAT).await {
            return Ok(address);
        }
        address.looked_up().await.map(NodeAddress::At).map_err(|e| MemberError::Refused(e.to_string()))
    }

    /// The members' addresses as the membership contains them. Some may be host names.
    pub fn member_addresses(&self) -> BTreeMap<NodeId, NodeAddress> {
        let membership = self.parts.metrics.membership();
        membership.nodes().filter_map(|(node, member)| Some((*node, member.address.parse().ok()?))).collect()
    }

    /// The address of this node in the newest membership that it knows. The leader may not reach it there yet.
    pub fn own_address(&self) -> Option<NodeAddress> {
        self.parts.admission.newest_membership().get_node(&self.id())?.address.parse().ok()
    }

    /// Leader only: make the next step that is due without a request: promote a learner that has caught up, or finish a
    /// joint consensus. Returns whether a step was made.
    pub async fn tend_members(&self) -> Result<bool, MemberError> {
        // A fresh view waits for the members, so first check with what is known whether anything is due.
        if self.leading().is_err() || self.view(self.silence_max).due().is_none() {
            return Ok(false);
        }
        let view = self.fresh_view().await?;
        let Some(step) = view.due() else { return Ok(false) };
        // A learner may be promoted `instead` of another member. If that member is this leader, it transfers
        // leadership, and leaves the step to its successor. Without a successor, it makes the step itself.
        let replaces_leader = matches!(step, MembershipStep::Promote { instead: Some(old), .. } if old == view.own);
        if replaces_leader {
            let successor = self.transfer_to_successor().await;
            if successor.is_some() {
                return Ok(false);
            }
        }

        match step {
            MembershipStep::Finish => tracing::info!("finishing a change of the membership"),
            MembershipStep::Promote { node, instead: None } => {
                tracing::info!("node {node} has caught up and becomes a voter")
            }
            MembershipStep::Promote { node, instead: Some(old) } => {
                tracing::info!("node {node} has caught up and replaces node {old}")
            }
        }
        self.make_step(&view, step).await?;
        Ok(true)
    }

    async fn make_step(&self, view: &MembershipView, step: MembershipStep) -> Result<(), MemberError> {
        match step {
            MembershipStep::Finish => self.change(view, end_joint_consensus()).await,
            // The member to be replaced is only a learner, so its removal does not change the voters. This step only
            // removes it. The promotion is then still due, and a later call of `tend_members` makes it.
            MembershipStep::Promote { instead: Some(old), .. } if !view.voters.all().contains(&old) => {
                self.change(view, ChangeMembers::RemoveNodes(BTreeSet::from([old]))).await
            }
            MembershipStep::Promote { node, instead } => {
                self.change_voters(view, view.voters_with(node, instead)).await
            }
        }
    }

    /// Remove `node` together with `others`. If the leader is among them and finds a successor, it only transfers
    /// leadership, and the caller must repeat the request there.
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

    /// Make a change that needs one entry, if the membership is still the one that was checked.
    async fn change(&self, view: &MembershipView, changes: Changes) -> Result<(), MemberError> {
        let changed = self.raft.change_membership_if(changes, KEEP_AS_LEARNERS, follows(view.entry)).await;
        changed.map(drop).map_err(|error| to_member_error(error, view.entry, self.membership_entry()))
    }

    /// Change to these voters by joint consensus, if the membership is still the one that was checked.
    ///
    /// Left to itself, openraft would add or remove a single voter with one entry (its `next_membership`). But a
    /// membership takes effect, and is shown to users, as soon as its entry is appended, although a later leader may
    /// still discard the entry. So:
    ///
    /// * A new node would show as a voter, and its setup could end, before a majority of the new voters has the log.
    /// * A node would show as removed, and could become a voter again.
    ///
    /// Therefore this function appends the joint membership itself. The new voters then stand alone only after
    /// majorities of both sets have committed that entry.
    async fn change_voters(&self, view: &MembershipView, voters: BTreeSet<NodeId>) -> Result<(), MemberError> {
        // Witnesses have freed the bodies up to the horizon, so a majority of the new voters must be data nodes that
        // have those bodies. The lock keeps the horizon from rising until the change is complete.
        let has_witness = !voters.is_disjoint(&view.witnesses);
        let horizon_lock = if has_witness { Some(self.hold_horizon(&voters).await?) } else { None };

        // Check again that a majority of the new voters works. A node may have failed since the caller's check, during
        // a transfer of leadership or during the wait for the lock.
        let must_have_working_majority =
            |view: &MembershipView| view.must_have_working_majority(&voters, "this change");
        let fresh_view = self.fresh_view_when(|view| must_have_working_majority(view).is_ok()).await?;
        must_have_working_majority(&fresh_view)?;

        // The fresh view has only told who works. The change is built on the membership that the caller has checked.
        let joint = Membership::new(vec![view.voters.all(), voters], view.nodes.clone()).map_err(|e| e.to_string())?;
        let raft = self.raft.clone();
        let checked = view.entry;
        // A task of its own appends both entries, even if the caller is cancelled.
        let task = tokio::spawn(async move {
            let _horizon_lock = horizon_lock;
            // openraft puts the membership into the given payload, which is blank because the entry has no command.
            let first = raft.append_membership(joint, Payload::Blank, follows(checked)).await?;
            raft.change_membership_if(end_joint_consensus(), KEEP_AS_LEARNERS, follows(Some(first.log_id))).await
        });
        let changed = task.await.map_err(|_| TryError::Unknown)?;
        changed.map(drop).map_err(|error| to_member_error(error, checked, self.membership_entry()))
    }

    /// The log entry of the membership that is in effect.
    fn membership_entry(&self) -> Option<LogId> {
        *self.parts.metrics.membership().log_id()
    }

    /// The leader's view. Only members that have responded since this call count as alive.
    async fn fresh_view(&self) -> Result<MembershipView, TryError> {
        // A response alone does not show that a member can store a change: a new leader may have a response before it
        // knows how far the member's log reaches. The checks would then count a working member as lagging. So wait
        // until every member is known to be able to store the change, or until the timeout.
        self.fresh_view_when(|view| view.nodes.keys().all(|node| view.can_store_membership(*node))).await
    }

    /// Like [`Replica::fresh_view`], but waits only until `suffices` accepts the view. After a timeout, it returns the
    /// view anyway.
    async fn fresh_view_when(&self, suffices: impl Fn(&MembershipView) -> bool) -> Result<MembershipView, TryError> {
        let begun = Instant::now();
        // A member that is down never responds, so the wait is limited. This is the longest election timeout.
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
    pub(super) fn view(&self, within: Duration) -> MembershipView {
        MembershipView::new(&self.parts.metrics.now(), &self.state(), &self.parts.log, &self.parts.disks, within)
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

    /// Propose a command of the cluster itself, which belongs to no session.
    pub(super) async fn propose_own(&self, command: NodeCommand) -> Result<Outcome, TryError> {
        self.propose(Request::sessionless(Command::Node(command)), Bytes::new()).await
    }
}

/// The change that ends a joint consensus. It adds no voter, and of the two sets of voters only the new one remains.
fn end_joint_consensus() -> Changes {
    ChangeMembers::AddVoterIds(BTreeSet::new())
}

/// The condition that the current membership is the one of this entry.
fn follows(last_membership_log_id: Option<LogId>) -> [Precondition<Types>; 1] {
    [Precondition::LastMembershipLogId { last_membership_log_id }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Timing, Tuning};
    use keelfs_log::Log;
    use keelfs_net::{Identity, Start};
    use std::net::SocketAddr;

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
