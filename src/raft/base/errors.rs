//! The failure that ends a replica, and calls that are interrupted because the replica stops.
//!
//! When the disk fails, the node's last message and its exit code depend on the kind of the error. But openraft passes
//! errors on only as text. So each storage error is recorded in [`FirstFailure`] before openraft gets it.

use keelfs_log::StorageError;
use std::fmt;
use std::io;
use std::sync::Arc;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

/// Why calls are refused after an orderly stop has begun.
pub const STOPPING: &str = "this node is stopping";

#[derive(Clone, Debug)]
pub enum ReplicaFailure {
    /// The disk failed, or its data is damaged and no peer has an intact copy.
    Storage(Arc<StorageError>),
    /// The replica's state differs from that of a majority.
    Diverged(String),
    /// openraft has stopped: a panic, a broken invariant, or an entry that cannot be decoded.
    Raft(String),
}

impl ReplicaFailure {
    /// A storage error keeps its type, so that callers can downcast to it.
    pub fn into_error(self) -> anyhow::Error {
        match self {
            ReplicaFailure::Storage(error) => error.duplicate().into(),
            other => anyhow::anyhow!("{other}"),
        }
    }
}

impl fmt::Display for ReplicaFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplicaFailure::Storage(error) => error.fmt(f),
            ReplicaFailure::Diverged(why) | ReplicaFailure::Raft(why) => f.write_str(why),
        }
    }
}

/// Clones share the failure.
#[derive(Clone, Default)]
pub struct FirstFailure(Arc<SetOnce<ReplicaFailure>>);

impl FirstFailure {
    pub fn report(&self, failure: ReplicaFailure) {
        let _ = self.0.set(failure);
    }

    pub fn report_storage_error<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if let Some(error) = result.as_ref().err().and_then(storage_error) {
            self.report(ReplicaFailure::Storage(Arc::new(error.duplicate())));
        }
        result
    }

    pub fn get(&self) -> Option<ReplicaFailure> {
        self.0.get().cloned()
    }

    pub async fn wait(&self) -> ReplicaFailure {
        self.0.wait().await.clone()
    }
}

/// Await a call of openraft, but drop it if the replica stops first: openraft would log an error for each call that
/// still waits when openraft ends.
pub async fn unless_stopped<T>(stop: &CancellationToken, call: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = stop.cancelled() => None,
        answer = call => Some(answer),
    }
}

pub fn storage_error(error: &io::Error) -> Option<&StorageError> {
    error.get_ref()?.downcast_ref()
}
