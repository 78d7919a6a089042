//! What a client learns about its cluster: the members, their addresses, and the revoked certificates.
//!
//! A client starts with a few addresses, but nodes are replaced while a mount runs. So the client regularly asks for
//! the [`Roster`].

use super::{ClusterClient, Route, SendTo};
use bytes::Bytes;
use futures_util::future::join_all;
use keelfs_net::keys::LedgerPart;
use keelfs_net::{Link, NodeAddress, NodeId, distinct_addresses, gossip, lineage};
use keelfs_protocol::links::{ConnectionKind, Destination};
use keelfs_protocol::{Failure, GetRoster, Roster};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::time::timeout_at;

const ROSTER_TIME: Duration = Duration::from_secs(1);

impl ClusterClient {
    /// Use the addresses of all members from now on, and refuse the revoked certificates.
    pub async fn learn_members(&self, deadline: Instant) {
        if let Ok(members) = self.members(deadline).await
            && !members.is_empty()
        {
            self.inner.nodes.lock().set_members(&members.into_values().collect());
        }
        if let Some(node) = self.address() {
            self.learn_revocations(node, deadline).await;
        }
    }

    /// Fetch the revoked certificates from this node, and refuse them from now on.
    pub async fn learn_revocations(&self, node: SocketAddr, deadline: Instant) {
        let Some(keys) = &self.inner.links.own.keys else { return };
        let learned = Box::pin(gossip::learn(&self.link_to(node), keys, LedgerPart::Revocations, deadline)).await;
        if learned.is_ok() {
            // This fails if the certificate directory is read-only, which does no harm: the next process fetches the
            // revocations again.
            let _ = timeout_at(deadline.into(), keys.save_ledger()).await;
        }
    }

    /// Resolves when a node has said that `keelfs recover` has replaced the cluster of this client.
    pub async fn superseded(&self) {
        self.inner.links.superseded.cancelled().await;
    }

    /// Whether the cluster of this client is the one with this id, or was recovered from it.
    pub fn continues(&self, cluster: u128) -> bool {
        let cluster = uuid::Uuid::from_u128(cluster);
        self.cluster() == cluster || lineage::supersedes(self.cluster(), cluster)
    }

    pub fn link_to(&self, address: SocketAddr) -> Link {
        self.inner.links.link(Destination { address, node: None, lane: ConnectionKind::Small })
    }

    pub async fn members(&self, deadline: Instant) -> Result<BTreeMap<NodeId, SocketAddr>, Failure> {
        Ok(self.addresses(&self.roster(deadline).await?, deadline).await)
    }

    /// The client resolves host names itself, because a name may mean another address here than on the node. Members
    /// whose names do not resolve in time are missing, so the result must not be taken for the membership.
    pub async fn addresses(&self, roster: &Roster, deadline: Instant) -> BTreeMap<NodeId, SocketAddr> {
        let mut lookups = Vec::new();
        for (&node, entry) in &roster.nodes {
            lookups.push(async move {
                let name: NodeAddress = entry.member.address.parse().ok()?;
                let resolved = timeout_at(deadline.into(), self.inner.resolver.looked_up(&name)).await.ok()?;
                resolved.map(|address| (node, (name, address)))
            });
        }
        let (nodes, members): (Vec<_>, Vec<_>) = join_all(lookups).await.into_iter().flatten().unzip();
        nodes.into_iter().zip(distinct_addresses(&members)).collect()
    }

    pub async fn witnesses(&self, deadline: Instant) -> Result<Vec<NodeId>, Failure> {
        let body = self.ask_of(SendTo::AnyNode, |_| GetRoster {}, deadline).await?.body;
        let (ids, _) = body.as_chunks();
        Ok(ids.iter().copied().map(NodeId::from_le_bytes).collect())
    }

    /// The membership, as the first node that answers knows it.
    pub async fn roster(&self, deadline: Instant) -> Result<Roster, Failure> {
        let roster = *self.ask(|_| GetRoster {}, deadline).await?;
        if !roster.nodes.is_empty() {
            return Ok(roster);
        }

        // A node that has just joined knows no member until it has copied the data.
        let addresses = self.inner.nodes.lock().all();
        let deadline = deadline.min(Instant::now() + ROSTER_TIME);
        let requests = addresses.into_iter().map(|address| async move {
            self.try_at(&Route::Remote(address), GetRoster {}, &Bytes::new(), deadline).await.map(|(other, _)| *other)
        });
        let mut others = join_all(requests).await.into_iter().flatten();
        Ok(others.find(|other| !other.nodes.is_empty()).unwrap_or(roster))
    }
}
