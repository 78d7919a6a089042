//! The errors of requests.
//!
//! A *try* sends a request to one node, once, and fails with a [`TryError`]. A call repeats tries until its deadline,
//! and fails with a [`Failure`].

use keelfs_fs::Refusal;
use keelfs_net::NodeId;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Why a call returned no result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// The state machine refused the command or query.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A command that fails in this way was not proposed, and will not be executed.
    #[error("no majority answered in time: nothing was changed")]
    NoMajority,
    /// The command may have been executed, or may still be.
    #[error("no answer in time: whether the change was made is unknown")]
    Unknown,
    /// The data exists, but no node could read it intact.
    #[error("cannot read stored data: {0}")]
    Damaged(String),
    /// The node of this process has stopped or is stopping.
    #[error("keelfs has stopped: {0}")]
    Stopped(String),
    /// The cluster works, but a borrower has not returned a needed inode in time. A command will not be executed.
    #[error("it is delegated to a mount with write-behind, which has not returned it in time: nothing was changed")]
    Borrowed,
    /// The call has timed out in the client, behind the client's earlier changes. A command will not be executed. No
    /// node sends this failure.
    #[error("the cluster has not confirmed this client's earlier changes in time: this call has changed nothing")]
    Backlog,
}

/// The result of one try. The outer error means that the try got no result.
pub type Tried<T> = Result<Result<T, Refusal>, TryError>;

/// Why one try had no result. "Not done" means that this try has certainly not executed the request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TryError {
    /// Not done. `leader` has the leader and its address, if they are known.
    #[error("the node does not lead{}", leader.map(|(node, _)| format!("; node {node} does")).unwrap_or_default())]
    NotLeader { leader: Option<(NodeId, SocketAddr)> },
    /// Not done: the node knows no leader, or no majority has confirmed its leader in time.
    #[error("no majority answers")]
    NoMajority,
    /// The request may have been executed, or may still be.
    #[error("the outcome is unknown")]
    Unknown,
    /// The data exists, but the node could not get an intact copy.
    #[error("cannot read stored data: {why}")]
    Unreadable { why: String },
    #[error("a node of an earlier release does not know this request")]
    Unsupported,
    #[error("the certificate of this client does not allow this")]
    Denied,
    #[error("the node has stopped: {why}")]
    Stopped { why: String },
    /// Not done: a borrower has not returned a needed inode yet. Another node would wait for that inode too.
    #[error("the file is delegated to a mount with write-behind")]
    Borrowed,
    /// Not done, although the cluster may have a majority. Another node may answer.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// Not done: the command's cluster time is so old that its caller may have given up. Only the leader returns this
    /// error.
    #[error("the command is late")]
    Late,
}

/// Why one node cannot answer. The node only logs this cause. The client gets the response for
/// [`TryError::NoMajority`], after which clients of all releases try again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    #[error("the node or its leader cannot be reached")]
    Unreachable,
    #[error("the node is a witness, which serves no reads")]
    Witness,
    #[error("the node has not applied the needed log entry yet")]
    Lagging,
    #[error("too many requests wait at the node")]
    Overloaded,
    #[error("the node has not read the data in time")]
    SlowRead,
    #[error("the node is stopping")]
    Stopping,
}
