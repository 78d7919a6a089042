//! Adds a node to the cluster, as a learner.
//!
//! That takes two steps: a command allocates a new node id, and a change of the membership then adds the node with this
//! id. The learner becomes a voter only later, when it has caught up ([`super::steps`]).

use super::view::ASK_EVERY;
use crate::members::changes::member_name;
use crate::members::changes::{MemberError, MembershipView};
use crate::replica::Replica;
use keelfs_fs::{NodeCommand, Reply};
use keelfs_net::{NodeAddress, NodeId};
use keelfs_protocol::{Member, MemberChanged, NodeKind, TargetRole, TryError};
use openraft::ChangeMembers;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long another change of the membership may take.
const OTHER_CHANGE_TIME: Duration = Duration::from_secs(5);

impl Replica {
    /// Add a learner with a new node id. `becomes` is the role that the node gets when it has caught up. `kind` says
    /// whether it is a data node or a witness. If the user has not chosen (`None`), it is a data node unless it
    /// replaces a witness.
    pub(super) async fn add(
        &self,
        view: &MembershipView,
        address: NodeAddress,
        name: String,
        becomes: TargetRole,
        kind: Option<NodeKind>,
    ) -> Result<MemberChanged, MemberError> {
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
            // In this view, the members that have responded within `silence_max` count as alive.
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

    /// Like [`Replica::allocate`] for a witness, a node that frees bodies once enough data nodes have them.
    async fn allocate_witness(&self, view: &MembershipView, becomes: TargetRole) -> Result<NodeId, MemberError> {
        view.may_add_witness(becomes)?;
        self.prepare_format().await?;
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
}
