//! The requests with which `keelfs status`, `keelfs doctor` and similar tools inspect and administer a cluster.
//!
//! Most functions ask the node in use. But a tool that compares the nodes must not get the answer of another node than
//! it has asked. So the functions that take a node's `SocketAddr` ask only that node, once, and return `None` if it
//! does not answer.

use super::requests::without_unknown;
use super::{ClusterClient, Retry, Route, SendTo};
use crate::ask::{Within, typed};
use bytes::Bytes;
use keelfs_fs::{self as fs, Answer, LogIndex, Query};
use keelfs_net::{NetError, NodeAddress, NodeId};
use keelfs_protocol::links::{ConnectionKind, Destination};
use keelfs_protocol::*;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

impl ClusterClient {
    pub async fn status(&self, deadline: Instant) -> Result<NodeStatus, Failure> {
        Ok(*self.ask(|_| GetStatus {}, deadline).await?)
    }

    pub async fn status_of(&self, address: SocketAddr, deadline: Instant) -> Result<NodeStatus, NetError> {
        let refused = |why: String| NetError::Refused { address, why };
        // This bypasses `try_at`, whose `TryError` would not say why the connection has failed.
        let request = Request::from(GetStatus {}).message(Bytes::new()).map_err(|e| refused(e.to_string()))?;
        let to = Destination { address, node: None, lane: ConnectionKind::Small };
        let (response, _) = self.inner.links.call(to, request, deadline).await?;
        GetStatus::from_response(response).map(|status| *status).map_err(|e| refused(e.to_string()))
    }

    /// The node's wall clock, as the time since 1970.
    pub async fn clock_of(&self, address: SocketAddr, deadline: Instant) -> Option<Duration> {
        let (nanos, _) = self.ask_at(address, |_| GetClock {}, deadline).await?;
        Some(Duration::from_nanos(nanos))
    }

    /// In the text format of Prometheus.
    pub async fn metrics(&self, deadline: Instant) -> Result<String, Failure> {
        self.ask(|_| GetMetrics {}, deadline).await
    }

    pub async fn roster_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<Roster> {
        Some(*self.ask_member(node, address, GetRoster {}, deadline).await?)
    }

    pub async fn metrics_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<String> {
        self.ask_member(node, address, GetMetrics {}, deadline).await
    }

    /// The newest format that this member reads.
    pub async fn format_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<u32> {
        self.ask_member(node, address, GetFormat {}, deadline).await
    }

    /// The losses of queued changes that this member knows.
    pub async fn losses_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<Vec<fs::Loss>> {
        self.query_member(node, address, Query::Losses, deadline).await
    }

    /// The programs that mounts have fenced or restarted, as this member knows them.
    pub async fn incidents_of(
        &self,
        node: NodeId,
        address: SocketAddr,
        deadline: Instant,
    ) -> Option<Vec<fs::Incident>> {
        self.query_member(node, address, Query::Incidents, deadline).await
    }

    /// The mounts, and the changes of the last seconds. `None` also if the client's certificate does not allow this.
    pub async fn activity_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<fs::Activity> {
        self.ask_member(node, address, GetActivity {}, deadline).await
    }

    pub async fn activity(&self, deadline: Instant) -> Result<fs::Activity, Failure> {
        self.ask(|_| GetActivity {}, deadline).await
    }

    /// The labels of the mounts that may still use files which were deleted in `place`. Refused for scoped
    /// certificates.
    pub async fn users_of_deleted(
        &self,
        place: &fs::DeletedFilesFilter,
        deadline: Instant,
    ) -> Result<Vec<String>, Failure> {
        self.ask(|wait_ms| GetUsersOfDeleted { place: place.clone(), wait_ms }, deadline).await
    }

    /// The files that are open on the mounts which use this member. Takes two seconds. `None` also if the client's
    /// certificate does not allow this.
    pub async fn open_files_at(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<Vec<OpenFiles>> {
        self.ask_member(node, address, ListOpenFiles {}, deadline).await
    }

    /// The systemd units on the node's machine that start after its mounts, and do not run. A node of an earlier
    /// release names none.
    pub async fn units_down_at(&self, address: SocketAddr, deadline: Instant) -> Option<Vec<String>> {
        match self.try_at(&Route::Remote(address), GetUnitsDown {}, &Bytes::new(), deadline).await {
            Ok((units, _)) => Some(units),
            Err(TryError::Unsupported) => Some(Vec::new()),
            Err(_) => None,
        }
    }

    async fn query_member<T: Within<Answer>>(
        &self,
        node: NodeId,
        address: SocketAddr,
        query: Query,
        deadline: Instant,
    ) -> Option<T> {
        let request = RunQuery { query, freshness: Freshness::Nearest, wait_ms: wait_ms(deadline) };
        let answer_or_refusal = self.ask_member(node, address, request, deadline).await?;
        let answer = answer_or_refusal.ok()?;
        typed(answer).ok()
    }

    /// `node` serves only to recognize the node of this process.
    async fn ask_member<C: Call>(
        &self,
        node: NodeId,
        address: SocketAddr,
        request: C,
        deadline: Instant,
    ) -> Option<C::Response> {
        let target = match &self.inner.local_node {
            Some(server) if self.node() == Some(node) => Route::Local(server.clone()),
            _ => Route::Remote(address),
        };
        let (response, _) = self.try_at(&target, request, &Bytes::new(), deadline).await.ok()?;
        Some(response)
    }

    /// The hash that the state had right after this log entry. `None`: the entry was not applied in time, or the node
    /// no longer knows that hash.
    pub async fn hash_at(&self, index: LogIndex, deadline: Instant) -> Result<Option<u128>, Failure> {
        self.ask(|wait_ms| GetHash { index, wait_ms }, deadline).await
    }

    /// The first invariant that does not hold in the state of the node in use.
    pub async fn check(&self, deadline: Instant) -> Result<Option<String>, Failure> {
        // The check takes long, so it is not repeated once it may have started.
        let called =
            self.call(SendTo::AnyNode, Retry::OnlyIfNotExecuted, |_| CheckState {}, &Bytes::new(), deadline).await;
        Ok(without_unknown(called)?.response)
    }

    /// Start a scrub at the node in use. Returns the number of the pass; `None`: too many passes are waiting.
    pub async fn scrub(&self, repair: bool, deadline: Instant) -> Result<Option<u64>, Failure> {
        self.ask(|_| StartScrub { repair }, deadline).await
    }

    /// Have the node in use connect to this address, where a program must answer with `token`. The inner `Err` says why
    /// that has failed. `None`: the node does not answer.
    pub async fn reaches(
        &self,
        address: &NodeAddress,
        token: uuid::Uuid,
        deadline: Instant,
    ) -> Option<Result<(), String>> {
        let request = TestAddress { node_address: address.clone(), token };
        self.try_at(&self.target()?, request, &Bytes::new(), deadline).await.ok().map(|(reached, _)| reached)
    }

    /// Have the leader change the membership. The inner `Err` is a refusal with its reason: nothing was changed.
    pub async fn change_members(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<Result<MemberChanged, String>, Failure> {
        let request = |wait_ms| ChangeMembers { change: change.clone(), wait_ms };
        // Unlike a command, this request has no sequence number by which the leader could recognize a repetition.
        Ok(self.call(SendTo::AnyNode, Retry::OnlyIfNotExecuted, request, &Bytes::new(), deadline).await?.response)
    }
}
