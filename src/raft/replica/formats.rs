//! The format of the state, which all members must be able to read.
//!
//! A cluster is upgraded one node at a time while it is used. Nodes of the old and the new release must then compute
//! the same state. So the state has a number, its *format*, and a release applies its new rules only from a certain
//! format on. [`FORMAT`] is the newest format that this release reads.
//!
//! The leader asks every member, learners included, for the newest format that it reads. When all have responded, the
//! leader raises the state's format to the lowest of these, by a log entry. So a member that is down delays new
//! features, and nothing else. Only a new cluster does not wait for all members: see `format_read_by`.
//!
//! The cluster's owner can [hold](crate::base::hold) the format, so that the nodes can still return to the earlier
//! release. The leader then raises it only to [`FORMAT_FLOOR`], which needs no question either.

use super::Replica;
use crate::base::hold::is_format_held;
use crate::members::changes::MemberError;
use crate::peers::messages::FORMAT_READ;
use futures_util::future::{BoxFuture, join_all};
use keelfs_fs::{FORMAT, FORMAT_FLOOR, NodeCommand};
use keelfs_net::NodeId;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long a member may take to respond.
const ANSWER_TIME: Duration = Duration::from_secs(1);

impl Replica {
    /// [`Replica::raise_format`] for [`Replica::propose`], which calls it before it opens a session.
    /// Raising the format proposes an entry in turn, and in such a recursion one of the futures must be boxed.
    pub(super) fn raise_format_boxed(&self) -> BoxFuture<'_, Result<(), MemberError>> {
        Box::pin(self.raise_format())
    }

    /// Leader only: raise the state's format to the newest one that all members read, unless the format is held.
    pub async fn raise_format(&self) -> Result<(), MemberError> {
        if self.state().format() >= FORMAT || self.leading().is_err() {
            return Ok(());
        }
        if self.state().format() < FORMAT_FLOOR {
            self.propose_raise(FORMAT_FLOOR).await?;
        }
        if is_format_held(&self.state()) {
            return Ok(());
        }
        let others = self.parts.peers.others().into_iter();
        let asked = others.map(|(node, address)| self.format_read_by(node, address));
        let formats: Option<Vec<u32>> = join_all(asked).await.into_iter().collect();
        // If the format of any member is unknown, the state's format stays.
        let Some(formats) = formats else { return Ok(()) };
        let format = formats.into_iter().fold(FORMAT, u32::min);
        if format <= self.state().format() {
            return Ok(());
        }

        // A raise cannot be undone. The owner may have set the hold while the members were asked, and a new leader may
        // not have applied an earlier hold yet. So check again, in a state that has all completed changes.
        let is_current = self.wait_applied(self.read_index().await?, Instant::now() + ANSWER_TIME).await;
        if !is_current || is_format_held(&self.state()) {
            return Ok(());
        }

        tracing::info!("all nodes read format {format} of the state, which is used from now on");
        self.propose_raise(format).await
    }

    async fn propose_raise(&self, format: u32) -> Result<(), MemberError> {
        match self.propose_own(NodeCommand::Raise { format }).await? {
            Ok(_) => Ok(()),
            Err(refusal) => {
                Err(MemberError::Refused(format!("cannot raise the state's format to {format}: {refusal}")))
            }
        }
    }

    /// The newest format that a member reads. `None`: that is unknown, because the member does not respond.
    async fn format_read_by(&self, node: NodeId, address: SocketAddr) -> Option<u32> {
        // The request contains this node's own `FORMAT`, but the response does not depend on it.
        if let Ok((format, _)) = self.parts.peers.ask((node, address), FORMAT_READ, &FORMAT, ANSWER_TIME).await {
            return Some(format);
        }
        // The member does not respond, so its format is unknown. A new cluster is the exception: it serves clients as
        // soon as a majority of its first members, the *founders*, runs. If the leader waited for the other founders,
        // the first clients would lack the new features. So while the cluster is unused, a founder that has never
        // started is assumed to run this release. When it starts, it needs a release that reads the raised format.
        let state = self.state();
        let is_unstarted_founder = state.is_unused() && state.node_start(node).is_none();
        is_unstarted_founder.then_some(FORMAT)
    }
}
