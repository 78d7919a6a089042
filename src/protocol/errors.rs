//! The errors of requests.
//!
//! A *try* sends a request to one node, once, and fails with a [`TryError`]. A *call* repeats tries until its deadline,
//! and fails with a [`Failure`].

use keelfs_fs::Refusal;
use keelfs_net::NodeId;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Why a call returned no result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// The state machine refused the command or query. The refusal is the same on all nodes.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// No majority has answered in time. If the request was a command, it was not proposed, and will not be executed.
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
    /// The cluster works, but the call needs an inode that is delegated to a client with write-behind, and that client
    /// has not returned it in time. If the request was a command, it will not be executed.
    #[error("it is delegated to a mount with write-behind, which has not returned it in time: nothing was changed")]
    Borrowed,
    /// The call has timed out in the client, where it waited for the client's earlier changes, which are queued or in
    /// flight. If the request was a command, it will not be executed. No node sends this failure.
    #[error("the cluster has not confirmed this client's earlier changes in time: this call has changed nothing")]
    Backlog,
}

/// The result of one try. The outer error means that the try got no result. The inner error is a result: the state
/// machine has refused the command or query.
pub type Tried<T> = Result<Result<T, Refusal>, TryError>;

/// Why one try, at one node, had no result. "Not done" means that this try has certainly not executed the request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TryError {
    /// Not done: the node does not lead. `leader`: the leader and its address, if they are known.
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
    /// The node runs an earlier release, which does not know the request.
    #[error("a node of an earlier release does not know this request")]
    Unsupported,
    /// The certificate of this client does not allow the request.
    #[error("the certificate of this client does not allow this")]
    Denied,
    /// The node has stopped or is stopping.
    #[error("the node has stopped: {why}")]
    Stopped { why: String },
    /// Not done: the request needs an inode that is delegated to a client with write-behind, and that client has not
    /// returned it yet. Trying another node does not help, because every node would wait for that inode.
    #[error("the file is delegated to a mount with write-behind")]
    Borrowed,
    /// Not done, although the cluster may have a majority. Another node may answer.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// Not done: the cluster time that the client has sent with the command is so old that the command's caller may
    /// have given up. Only the leader returns this error.
    #[error("the command is late")]
    Late,
}

/// Why one node cannot answer. A node logs this cause, but does not send it to the client. The client gets the same
/// response as for [`TryError::NoMajority`], because clients of all releases try again after that response.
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
