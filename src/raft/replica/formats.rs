//! The format version of the state, which all members must be able to read.
//!
//! A cluster is upgraded one node at a time while it is used. Until the last node runs the new release, all of them
//! must compute the same state. So new rules belong to a format version of the state. The version rises by a log entry,
//! once every member, learners included, has reported that it reads it. The earliest releases refuse that question, and
//! count as reading only the oldest version. Cost: a member that is down delays new features, and nothing else.
//!
//! A new cluster has the newest format before its first session. It does not wait for founding members that have never
//! started.

use super::Replica;
use crate::members::changes::MemberError;
use crate::peers::messages::FORMAT_READ;
use futures_util::future::{BoxFuture, join_all};
use keelfs_fs::{FORMAT, NodeCommand};
use keelfs_net::{NetError, NodeId};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a member may take to respond.
const ANSWER_TIME: Duration = Duration::from_secs(1);

impl Replica {
    /// [`Replica::raise_format`] for [`Replica::propose`]. The two call each other, so one of the futures must be
    /// boxed.
    pub(super) fn raise_format_boxed(&self) -> BoxFuture<'_, Result<(), MemberError>> {
        Box::pin(self.raise_format())
    }

    /// Leader only: raise the state's format version to the newest one that all members read.
    pub async fn raise_format(&self) -> Result<(), MemberError> {
        if self.state().format() >= FORMAT || self.leading().is_err() {
            return Ok(());
        }
        let others = self.parts.peers.others().into_iter();
        let asked = others.map(|(node, address)| self.format_read_by(node, address));
        let formats: Option<Vec<u32>> = join_all(asked).await.into_iter().collect();
        let Some(formats) = formats else { return Ok(()) };
        let format = formats.into_iter().fold(FORMAT, u32::min);
        if format <= self.state().format() {
            return Ok(());
        }

        tracing::info!("all nodes read format {format} of the state, which is used from now on");
        match self.propose_own(NodeCommand::Raise { format }).await? {
            Ok(_) => Ok(()),
            Err(refusal) => {
                Err(MemberError::Refused(format!("cannot raise the state's format to {format}: {refusal}")))
            }
        }
    }

    /// The newest format that a member reads. `None`: the member does not respond, or its release refuses the question.
    async fn format_read_by(&self, node: NodeId, address: SocketAddr) -> Option<u32> {
        let error = match self.parts.peers.ask((node, address), FORMAT_READ, &FORMAT, ANSWER_TIME).await {
            Ok((format, _)) => return Some(format),
            Err(error) => error,
        };
        let net_error = error.get_ref().and_then(|inner| inner.downcast_ref());
        if matches!(net_error, Some(NetError::Refused { .. })) {
            return None;
        }
        // A new cluster does not wait for a founding member that has never started.
        let state = self.state();
        let is_unstarted_founder = state.is_unused() && state.node_start(node).is_none();
        is_unstarted_founder.then_some(FORMAT)
    }
}
