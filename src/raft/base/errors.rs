//! Why a request had no result, and why a replica has failed.
//!
//! openraft passes errors on as text, but the message for the operator and the exit code depend on the error itself. So
//! each storage error is reported to [`FirstFailure`] before openraft gets it. Only the first report counts.

use keelfs_log::StorageError;
use std::fmt;
use std::io;
use std::sync::Arc;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

/// Why calls are refused after an orderly stop has begun.
pub const STOPPING: &str = "this node is stopping";

/// Why a replica has failed.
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
    /// Convert the failure to an error. A storage error keeps its type, so that callers can find it in the chain.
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

/// The first failure of a replica, once there is one. Clones share it.
#[derive(Clone, Default)]
pub struct FirstFailure(Arc<SetOnce<ReplicaFailure>>);

impl FirstFailure {
    /// Record a failure, unless there is one already.
    pub fn report(&self, failure: ReplicaFailure) {
        let _ = self.0.set(failure);
    }

    /// Report the result if it is a storage error, and pass it on.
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

/// Await a call of openraft. `None`: the replica has stopped first. The call is then dropped, because openraft logs an
/// error for each call that it can no longer answer.
pub async fn unless_stopped<T>(stop: &CancellationToken, call: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = stop.cancelled() => None,
        answer = call => Some(answer),
    }
}

/// The storage error inside an IO error.
pub fn storage_error(error: &io::Error) -> Option<&StorageError> {
    error.get_ref()?.downcast_ref()
}
