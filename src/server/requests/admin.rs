//! Requests about the nodes themselves: their metrics, their members, and the checks and repairs of their replicas.

use super::parts::{Server, respond};
use super::waiting::within;
use bytes::Bytes;
use futures_util::FutureExt;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_net::NodeId;
use keelfs_protocol::*;
use keelfs_raft::MemberError;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::sleep;

/// How long a witness delays its response to `GetRoster`, the request for the list of members. A client whose node
/// falls silent sends that request to the other nodes, and moves to the one that answers first. That must not be a
/// witness, which serves no reads, and might send the client back to the silent node.
const WITNESS_ROSTER_DELAY: Duration = Duration::from_millis(100);

impl Server {
    /// Respond with the text from the function that [`Server::report_metrics`] has set. Until then, the text is empty.
    pub(super) fn metrics(&self) -> Response {
        respond::<GetMetrics>(Ok(self.inner.metrics.get().map(|metrics| metrics()).unwrap_or_default()))
    }

    /// Respond with the hash that the state had right after the entry `index`, by which replicas are compared. `None`:
    /// this node has not applied that entry in time, or no longer knows the hash.
    pub(super) async fn hash(&self, GetHash { index, wait_ms }: GetHash) -> Response {
        let is_applied = self.inner.replica.wait_applied(index, deadline(wait_ms)).await;
        let hash = if is_applied { self.inner.replica.hash_at(index) } else { None };
        respond::<GetHash>(Ok(hash))
    }

    /// Respond to `GetRoster` with this list of members. The bytes beside the response are the ids of the witnesses.
    pub(crate) async fn respond_with_roster(&self, roster: Roster) -> (Response, Bytes) {
        if self.inner.replica.is_witness() {
            sleep(WITNESS_ROSTER_DELAY).await;
        }
        let witnesses = self.inner.replica.witnesses().into_iter().flat_map(NodeId::to_le_bytes).collect();
        (respond::<GetRoster>(Ok(Box::new(roster))), witnesses)
    }

    /// Send a part of a log entry's body to another node, whose disk has lost that body.
    pub(super) async fn fetch_body(&self, FetchBody { part }: FetchBody) -> (Response, Bytes) {
        if part.length > BODY_BYTES_MAX as u32 {
            let why = format!("no body has {} bytes", part.length);
            return (respond::<FetchBody>(Err(TryError::Unreadable { why })), Bytes::new());
        }
        // An entry that is not applied here may not be committed. Its body may then differ from the committed one.
        if self.inner.replica.state().applied() < part.index {
            return (respond::<FetchBody>(Err(Unavailable::Lagging.into())), Bytes::new());
        }
        match self.inner.reader.own_body(part).await {
            Ok(bytes) => (respond::<FetchBody>(Ok(())), bytes),
            Err(damage) => (respond::<FetchBody>(Err(TryError::Unreadable { why: damage.to_string() })), Bytes::new()),
        }
    }

    pub(super) async fn change_members(&self, ChangeMembers { change, wait_ms }: ChangeMembers) -> Response {
        // In the response, the inner `Err` says why the change was refused, and the outer one that this try has failed.
        let changed = self.inner.replica.change_members(change).map(|changed| match changed {
            Err(MemberError::Refused(why)) => Ok(Err(why)),
            Err(MemberError::InProgress) => Ok(Err(keelfs_raft::CHANGE_IN_PROGRESS.into())),
            Err(MemberError::Failed(error)) => Err(error),
            Ok(changed) => Ok(Ok(changed)),
        });
        respond::<ChangeMembers>(within(deadline(wait_ms), changed).await)
    }

    /// Test the invariants of the state, and return the first one that does not hold.
    pub(super) async fn check_state(&self) -> Result<Option<String>, TryError> {
        // A check cannot be stopped, and occupies one of the threads that read the log. So only one runs at a time.
        let one_at_a_time = self.inner.checking.clone().lock_owned().await;
        let state = self.inner.replica.state();
        // With millions of inodes this takes minutes, so it gets a thread of its own.
        let check = move || {
            // The thread holds the lock, because it continues even if the request is cancelled.
            let _one_at_a_time = one_at_a_time;
            state.check()
        };
        match tokio::task::spawn_blocking(check).await {
            Ok(checked) => Ok(checked.err().map(|broken| broken.to_string())),
            Err(e) => Err(TryError::Stopped { why: e.to_string() }),
        }
    }
}

/// This machine's wall clock, for the response to `GetClock`.
pub(super) fn wall_time_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}
