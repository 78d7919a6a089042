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

/// A client whose node falls silent sends `GetRoster` to the other nodes, and moves to the one that answers first. That
/// must not be a witness, which serves no reads, and might send the client back to the silent node.
const WITNESS_ROSTER_DELAY: Duration = Duration::from_millis(100);

impl Server {
    pub(super) fn metrics(&self) -> Response {
        respond::<GetMetrics>(Ok(self.inner.metrics.get().map(|metrics| metrics()).unwrap_or_default()))
    }

    pub(super) async fn hash(&self, GetHash { index, wait_ms }: GetHash) -> Response {
        let is_applied = self.inner.replica.wait_applied(index, deadline(wait_ms)).await;
        let hash = if is_applied { self.inner.replica.hash_at(index) } else { None };
        respond::<GetHash>(Ok(hash))
    }

    pub(crate) async fn respond_with_roster(&self, roster: Roster) -> (Response, Bytes) {
        if self.inner.replica.is_witness() {
            sleep(WITNESS_ROSTER_DELAY).await;
        }
        let witnesses = self.inner.replica.witnesses().into_iter().flat_map(NodeId::to_le_bytes).collect();
        (respond::<GetRoster>(Ok(Box::new(roster))), witnesses)
    }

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
        let changed = self.inner.replica.change_members(change).map(|changed| match changed {
            Err(MemberError::Refused(why)) => Ok(Err(why)),
            Err(MemberError::InProgress) => Ok(Err(keelfs_raft::CHANGE_IN_PROGRESS.into())),
            Err(MemberError::Failed(error)) => Err(error),
            Ok(changed) => Ok(Ok(changed)),
        });
        respond::<ChangeMembers>(within(deadline(wait_ms), changed).await)
    }

    pub(super) async fn check_state(&self) -> Result<Option<String>, TryError> {
        // A check cannot be stopped, and occupies one of the threads that read the log. So only one runs at a time.
        let one_at_a_time = self.inner.checking.clone().lock_owned().await;
        let state = self.inner.replica.state();
        // With millions of inodes this takes minutes.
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

pub(super) fn wall_time_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}
