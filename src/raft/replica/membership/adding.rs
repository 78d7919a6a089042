//! Adds a node to the cluster, as a learner. A command allocates a new node id, and a change of the membership then
//! adds the node with this id.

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

    async fn allocate(&self, command: NodeCommand) -> Result<NodeId, MemberError> {
        match self.propose_own(command).await? {
            Ok(Reply::Node(node)) => Ok(node),
            other => Err(MemberError::Refused(format!("cannot allocate a node id: {other:?}"))),
        }
    }

    async fn allocate_witness(&self, view: &MembershipView, becomes: TargetRole) -> Result<NodeId, MemberError> {
        view.may_add_witness(becomes)?;
        self.prepare_format().await?;
        let node = self.allocate(NodeCommand::AllocateWitness).await?;
        // The horizon stands still while there is no witness. So raise it now, or the first witness would begin to copy
        // all data.
        let replica = self.clone();
        // `raise_horizon` holds a lock, so that the voters do not change before its entry is applied. If the caller
        // were cancelled, the lock would be released with the entry still under way. A task of its own prevents that.
        let raised = tokio::spawn(async move { replica.raise_horizon(&replica.view(replica.silence_max)).await });
        raised.await.unwrap_or(Err(TryError::Unknown))?;
        Ok(node)
    }
}
