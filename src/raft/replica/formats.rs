//! The format version of the state, which all members must be able to read.
//!
//! A cluster is upgraded one node at a time while it is used. Until the last node runs the new release, all of them
//! must compute the same state. So new rules belong to a format version of the state. The version rises by a log entry,
//! once every member, learners included, has reported that it reads it. Releases before this request refuse it, which
//! counts as the oldest version. Cost: a member that is down delays new features, and nothing else.
//!
//! A new cluster has the newest format before its first session. It does not wait for founding members that have never
//! started.

use super::Replica;
use crate::members::changes::MemberError;
use crate::peers::messages::FORMAT_READ;
use futures_util::future::{BoxFuture, join_all};
use keelfs_fs::{FORMAT, NodeCommand};
use keelfs_net::NetError;
use std::time::Duration;

/// How long a member may take to respond.
const ANSWER_TIME: Duration = Duration::from_secs(1);

impl Replica {
    /// For [`Replica::propose`], which this calls in turn.
    pub(super) fn raise_format_boxed(&self) -> BoxFuture<'_, Result<(), MemberError>> {
        Box::pin(self.raise_format())
    }

    /// Leader only: raise the state's format version to the newest one that all members read.
    pub async fn raise_format(&self) -> Result<(), MemberError> {
        if self.state().format() >= FORMAT || self.leading().is_err() {
            return Ok(());
        }
        let peers = &self.parts.peers;
        let asked = peers.others().into_iter().map(async |node| {
            match peers.ask(node, FORMAT_READ, &FORMAT, ANSWER_TIME).await {
                Ok((read, _)) => Some(read),
                Err(error) => {
                    let is_old = matches!(
                        error.get_ref().and_then(|error| error.downcast_ref()),
                        Some(NetError::Refused { .. })
                    );
                    let state = self.state();
                    (!is_old && state.is_unused() && state.node_start(node.0).is_none()).then_some(FORMAT)
                }
            }
        });
        let read: Option<Vec<u32>> = join_all(asked).await.into_iter().collect();
        // Without one, a member does not respond, or runs an earlier release.
        match read.map(|read| read.into_iter().fold(FORMAT, u32::min)) {
            Some(format) if format > self.state().format() => {
                tracing::info!("all nodes read format {format} of the state, which is used from now on");
                self.propose_own(NodeCommand::Raise { format }).await?.map(drop).map_err(|refusal| {
                    MemberError::Refused(format!("cannot raise the state's format to {format}: {refusal}"))
                })
            }
            _ => Ok(()),
        }
    }
}
