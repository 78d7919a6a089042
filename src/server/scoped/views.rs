//! Limits the views of scoped clients.
//!
//! A certificate can read and end only the views that it has asked for. All scoped certificates together get half of a
//! node's views, so that they cannot prevent the backup of the whole tree.

use super::client::ScopedClient;
use super::orphans::no_orphans;
use keelfs_base::limits::VIEWS_MAX;
use keelfs_fs::{Answer, LogIndex, Query, Refusal};
use keelfs_protocol::*;
use keelfs_raft::compute;

impl ScopedClient<'_> {
    pub(super) async fn keep_view(&self, keep: KeepView) -> Response {
        let server = &self.scoped.server;
        let response = server.keep_view(keep, self.scope.path.clone().into()).await;
        let Response::View(Some(at)) = response else { return response };

        let mut scoped_views = self.scoped.views.lock();
        let all_views = server.inner.replica.views();
        // Forget the views that the node has ended by itself.
        scoped_views.retain(|(_, index)| all_views.contains(*index));
        if scoped_views.len() >= VIEWS_MAX / 2 {
            all_views.end(at);
            return Response::View(None);
        }
        scoped_views.push((self.certificate, at));
        response
    }

    /// `None`: this certificate has no view at this index.
    pub(super) fn end_view(&self, at: LogIndex) -> Option<LogIndex> {
        let mut scoped_views = self.scoped.views.lock();
        let position = scoped_views.iter().position(|view| *view == (self.certificate, at))?;
        scoped_views.swap_remove(position);
        self.scoped.server.inner.replica.views().end(at);
        Some(at)
    }

    /// A view of another certificate is refused like one that has ended.
    pub(super) fn query_view(&self, at: LogIndex, query: &Query) -> Result<Answer, Refusal> {
        let is_own = self.scoped.views.lock().contains(&(self.certificate, at));
        if !is_own {
            return Err(Refusal::SessionEnded);
        }
        let state = self.scoped.server.inner.replica.views().get(at).ok_or(Refusal::SessionEnded)?;
        compute(|| state.subtree(&self.scope.path, &no_orphans)?.answer(query).value)
    }
}
