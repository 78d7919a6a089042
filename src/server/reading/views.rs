//! A *view* is the state at one log index, which this node keeps while a client such as `keelfs backup` reads from it.
//!
//! A backup reads everything from one view, so that it saves the tree of one moment.

use super::files::{content, content_query};
use super::queries::answer;
use super::reader::Reader;
use bytes::Bytes;
use keelfs_fs::{Answer, Cause, LogIndex, Query, Refusal, SessionId, State};
use keelfs_protocol::{FileRange, Freshness, Head, Tried, TryError};
use std::sync::Arc;
use std::time::Instant;

impl Reader {
    /// Keep a linearizable state as a view, and return its index. `None`: the node has too many views.
    ///
    /// Nothing below `path` may be delegated in that state. Otherwise the view could lack a change that is still in the
    /// borrower's queue, but contain a later change of another client. The backup would then have a tree that no
    /// program has ever seen.
    pub(crate) async fn keep_view(&self, path: Bytes, deadline: Instant) -> Result<Option<LogIndex>, TryError> {
        self.must_be_data_node()?;
        let views = self.replica.views();
        let resolve_path = Query::Resolve { path };
        let blockers_in = |state: Arc<State>| match state.answer(&resolve_path) {
            Ok(Answer::Attributes(found)) => state.delegations_below(found.ino, Cause::View),
            // The path does not exist, but its creation may be in a borrower's queue.
            _ => state.blockers(&resolve_path, SessionId(0)),
        };

        // Only wait for a fresh state: `views.keep` takes the newest state itself.
        self.state(Freshness::Linearizable, deadline).await?;
        loop {
            let Some(at) = views.keep() else { return Ok(None) };
            // `get` fails only if the view has ended already. The client then learns that at its first use of the view.
            let blockers = views.get(at).map(blockers_in).unwrap_or_default();
            if blockers.is_empty() {
                return Ok(Some(at));
            }
            views.end(at);
            self.delegations.recall_all(blockers, deadline).await?;
        }
    }

    pub(crate) fn query_view(&self, at: LogIndex, query: &Query) -> Tried<Answer> {
        self.replica.check_running()?;
        Ok(self.kept_state(at).and_then(|state| answer(&state, query)))
    }

    /// Read at most `READ_BYTES_MAX` bytes.
    pub(crate) async fn read_view(&self, at: LogIndex, range: FileRange, deadline: Instant) -> Tried<(Head, Bytes)> {
        match self.kept_state(at).and_then(|state| content(&state, &content_query(range))) {
            Ok(content) => Ok(Ok(self.read_content(&content, deadline).await?)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// The protocol reports a view that has ended as `SessionEnded`.
    fn kept_state(&self, at: LogIndex) -> Result<Arc<State>, Refusal> {
        self.replica.views().get(at).ok_or(Refusal::SessionEnded)
    }
}
