//! Queries, reads and watches of a scoped client.

use super::client::{NO_SESSION, ScopedClient};
use crate::requests::respond;
use bytes::Bytes;
use keelfs_fs::{self as fs, Answer, Ino, Query, Refusal, State};
use keelfs_protocol::*;
use keelfs_raft::compute;
use std::sync::Arc;
use std::time::Instant;

impl ScopedClient<'_> {
    /// Answer a query as if the client's directory were the whole tree.
    pub(super) async fn query(&self, query: &Query, freshness: Freshness, until: Instant) -> Tried<Answer> {
        let may_use_orphan = |ino, version| self.has_used(ino, version);
        let evaluate = |state: &Arc<State>| match state.subtree(&self.scope.path, &may_use_orphan) {
            Ok(subtree) => compute(|| subtree.answer(query).into_parts()),
            Err(refusal) => (Err(refusal), None),
        };
        let blockers = |state: &State| {
            // Without delegations, skip the costly check. `TestLock` is the exception, because a courtesy can block it
            // too.
            if !state.has_delegations() && !matches!(query, Query::TestLock { .. }) {
                return Vec::new();
            }
            match state.subtree(&self.scope.path, &may_use_orphan) {
                Ok(subtree) => compute(|| subtree.blockers(query, self.borrower)),
                Err(_) => self.blockers_of_root(state),
            }
        };

        let answer = self.scoped.server.with_state(freshness, until, blockers, evaluate).await?;
        // The file may become an orphan. A file in a snapshot needs no record, because a snapshot shows no orphans.
        if let Ok(Answer::Attributes(attributes)) = &answer
            && attributes.ino.snapshot().is_none()
        {
            self.remember(attributes);
        }
        Ok(answer)
    }

    /// The blockers if the client's directory does not exist: its creation may be in a borrower's queue.
    pub(super) fn blockers_of_root(&self, state: &State) -> Vec<fs::Blocked> {
        state.blockers(&Query::Resolve { path: self.scope.path.clone().into() }, self.borrower)
    }

    /// The file must lie within the directory before and after the read: somebody may move it out, and write secrets to
    /// it meanwhile.
    pub(super) async fn read(&self, read: ReadFile) -> (Response, Bytes) {
        let refused = |result| (respond::<ReadFile>(result), Bytes::new());
        // This query succeeds only for a file within the directory.
        let attributes = Query::Attributes { ino: read.range.ino };
        match self.query(&attributes, read.freshness, deadline(read.wait_ms)).await {
            // The client knows its own directory as `Ino::ROOT`. The read would be passed on with that number
            // untranslated, and so would name the root of the whole tree.
            Ok(Ok(Answer::Attributes(found))) if found.ino.live() == Ino::ROOT => {
                return refused(Ok(Err(Refusal::IsDirectory)));
            }
            Ok(Ok(_)) => {}
            Ok(Err(refusal)) => return refused(Ok(Err(refusal))),
            Err(error) => return refused(Err(error)),
        }

        let request = Request::from(read).with_borrower(self.borrower);
        let (response, body) = self.pass_on(request, Bytes::new()).await;

        // Check again. This node's current state is at least as new as the one that was read, so there is no waiting.
        match self.query(&attributes, Freshness::Nearest, Instant::now()).await {
            Ok(Ok(_)) => (response, body),
            _ => refused(Ok(Err(Refusal::NoSuchInode))),
        }
    }

    /// Translate a request for events from the client's directory to the whole tree.
    pub(super) fn restrict_watch(&self, watch: AwaitEvents) -> AwaitEvents {
        let is_slash = |byte: &u8| *byte == b'/';
        let names = self.scope.path.split(is_slash).chain(watch.path.split(is_slash));
        let path = names.filter(|name| !name.is_empty()).flat_map(|name| [b"/", name].concat()).collect();

        // A client may name only its own session. Otherwise it could tell from the missing events which session has
        // made which change.
        let except = if self.owns(watch.except) { watch.except } else { NO_SESSION };
        AwaitEvents { path, except, ..watch }
    }
}
