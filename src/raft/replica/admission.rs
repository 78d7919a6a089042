//! Whether this process may take part in the cluster, and the founding of a new cluster, which depends on that. The
//! rules are in [`crate::members::admission`].

use super::Replica;
use crate::members::admission::{AdmissionControl, node_start};
use anyhow::Context;
use keelfs_fs::NodeStart;
use keelfs_net::{AdmissionCheck, NodeId};
use keelfs_protocol::Member;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a node that founds a cluster alone waits for its admission. Admission takes much less time, unless other
/// members connect.
const FOUNDING_TIME: Duration = Duration::from_secs(10);

impl Replica {
    /// Found a cluster: once, on one node with an empty log.
    ///
    /// A node that founds a cluster alone first waits for its admission. Otherwise it would lead at once, which is
    /// wrong if the cluster exists already, and only this node's disk was lost. A member of that cluster either rejects
    /// this process, or sends a membership with further voters, whose majority must then admit the node.
    pub async fn initialize(&self, members: BTreeMap<NodeId, impl ToString>) -> anyhow::Result<()> {
        if members.keys().all(|node| *node == self.parts.own) {
            let admitted = tokio::time::timeout(FOUNDING_TIME, self.parts.admission.admitted()).await;
            admitted.context(
                "another node knows more members than this one, so the cluster exists, and this disk was lost or emptied; \
                 replace this node with a new one: see `keelfs member replace --help`",
            )?;
        }
        let nodes: BTreeMap<u64, Member> = members.into_iter().map(|(id, at)| (id, Member::at(at))).collect();
        self.raft.initialize(nodes).await.context("cannot initialize the cluster")
    }

    /// The start of this process, as the replicated state records it.
    pub fn node_start(&self) -> NodeStart {
        node_start(&self.start)
    }

    pub fn admission(&self) -> &AdmissionControl {
        &self.parts.admission
    }

    /// Check whether this process may still take part, and reject it if not: its node may have been removed, or a copy
    /// of the node may have started elsewhere.
    pub fn examine_itself(&self) {
        if let Err(rejection) = self.admission().admit(self.id(), &self.start) {
            self.admission().expelled(rejection);
        }
    }
}
