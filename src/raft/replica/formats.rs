//! The leader raises the format of the state when all members can read the new one.
//!
//! The leader asks every member, learners included, for the newest format that it reads. When all have responded, the
//! leader raises the state's format to the lowest of these, by a log entry. So a member that is down delays new
//! features, and nothing else.
//!
//! Under a [hold](crate::base::hold), the leader raises the format only to [`FORMAT_FLOOR`], which needs no question.

use super::Replica;
use crate::base::hold::is_format_held;
use crate::members::changes::MemberError;
use crate::peers::messages::FORMAT_READ;
use futures_util::future::{BoxFuture, join_all};
use keelfs_fs::{FORMAT, FORMAT_FLOOR, NodeCommand};
use keelfs_net::NodeId;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const ANSWER_TIME: Duration = Duration::from_secs(1);

impl Replica {
    /// [`Replica::propose`] raises the format, which proposes an entry in turn. In such a recursion, one of the futures
    /// must be boxed.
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

    /// The newest format that a member reads. `None`: that is unknown.
    async fn format_read_by(&self, node: NodeId, address: SocketAddr) -> Option<u32> {
        if let Ok((format, _)) = self.parts.peers.ask((node, address), FORMAT_READ, &FORMAT, ANSWER_TIME).await {
            return Some(format);
        }
        // A new cluster serves clients as soon as a majority of its founders runs. If the leader waited for the other
        // founders, the first clients would lack the new features. So while the cluster is unused, a founder that has
        // never started is assumed to run this release. When it starts, it needs a release that reads the raised
        // format.
        let state = self.state();
        let is_unstarted_founder = state.is_unused() && state.node_start(node).is_none();
        is_unstarted_founder.then_some(FORMAT)
    }
}
