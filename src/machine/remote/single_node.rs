//! The requests of a [`Remote`] that go to the node at one given address, and to no other.

use super::connection::Remote;
use keelfs_base::text::plain;
use keelfs_fs::LogIndex;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_proxy::NodeStatus;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uuid::Uuid;

const REACH_TIMEOUT: Duration = Duration::from_secs(5);

impl Remote {
    /// Empty if the node does not respond.
    pub(crate) async fn members_at(&self, address: SocketAddr, deadline: Instant) -> BTreeMap<NodeId, SocketAddr> {
        match self.only(address) {
            Ok(client) => client.members(deadline).await.unwrap_or_default(),
            Err(_) => BTreeMap::new(),
        }
    }

    /// Reaches a node even if it is not of the chosen cluster, unless a cluster is expected. That lets `keelfs doctor`
    /// report that the addresses belong to several clusters.
    pub async fn status_of(&self, address: SocketAddr, deadline: Instant) -> Result<NodeStatus, String> {
        self.initial_client.status_of(address, deadline).await.map_err(|why| plain(&why))
    }

    /// The node's wall clock, as the time since 1970. This request follows up on a status, and so must reach the same
    /// nodes as `status_of`.
    pub async fn clock_of(&self, address: SocketAddr, deadline: Instant) -> Option<Duration> {
        self.initial_client.clock_of(address, deadline).await
    }

    /// In hexadecimal. `None`: the node has not applied the entry yet, or no longer has the hash.
    pub async fn hash_at(
        &self,
        address: SocketAddr,
        index: LogIndex,
        deadline: Instant,
    ) -> Result<Option<String>, String> {
        let hash = self.only(address)?.hash_at(index, deadline).await.map_err(|why| plain(&why))?;
        Ok(hash.map(|hash| format!("{hash:032x}")))
    }

    /// The first broken invariant in the node's state, if any.
    pub(crate) async fn check_of(&self, address: SocketAddr, deadline: Instant) -> Result<Option<String>, String> {
        self.only(address)?.check(deadline).await.map_err(|why| format!("its invariants were not checked: {why}"))
    }

    /// Tests whether `member` can connect to `newcomer`. The caller must listen there, and send `token` on each
    /// connection, so that the member can tell the caller from another program. `None`: the member cannot make this
    /// test.
    pub async fn reaches(&self, member: SocketAddr, newcomer: &NodeAddress, token: Uuid) -> Option<Result<(), String>> {
        let deadline = self.deadline().min(Instant::now() + REACH_TIMEOUT);
        self.only(member).ok()?.reaches(newcomer, token, deadline).await
    }

    /// Has the node start a scrub, and returns its number.
    pub async fn scrub(&self, address: SocketAddr, repair: bool) -> Result<u64, String> {
        // The caller may have used up the subcommand's time limit, waiting for a node that is behind.
        let started = self.only(address)?.scrub(repair, Instant::now() + self.timeout).await;
        started.map_err(|why| plain(&why))?.ok_or_else(|| "too many scrubs are waiting there".into())
    }
}
