//! Limits the views of clients with a *scoped* certificate, which restricts them to a directory, to reading, or both.
//!
//! For a backup, a client asks a node to keep a *view*, the state at one log index. A certificate can read and end only
//! the views that it has asked for. A node keeps a limited number of views. All scoped certificates together get half
//! of them, so that they cannot prevent the backup of the whole tree.

use super::client::ScopedClient;
use super::orphans::no_orphans;
use keelfs_base::limits::VIEWS_MAX;
use keelfs_fs::{Answer, LogIndex, Query, Refusal};
use keelfs_protocol::*;
use keelfs_raft::compute;

impl ScopedClient<'_> {
    /// Keep a view for this certificate, unless the scoped certificates have used up their share of the views.
    pub(super) async fn keep_view(&self, keep: KeepView) -> Response {
        let server = &self.scoped.server;
        // The node first waits until mounts with write-behind have sent their queued changes below this path, so that
        // the view lacks none of them.
        let response = server.keep_view(keep, self.scope.path.clone().into()).await;
        let Response::View(Some(at)) = response else { return response };

        let mut scoped_views = self.scoped.views.lock();
        let all_views = server.inner.replica.views();
        // Forget the views that the node has ended by itself.
        scoped_views.retain(|(_, index)| all_views.contains(*index));
        if scoped_views.len() >= VIEWS_MAX / 2 {
            // The new view exceeds the share. Give it up, and respond as a node with too many views does.
            all_views.end(at);
            return Response::View(None);
        }
        scoped_views.push((self.certificate, at));
        response
    }

    /// End a view, and return its index. `None`: this certificate has no view at this index.
    pub(super) fn end_view(&self, at: LogIndex) -> Option<LogIndex> {
        let mut scoped_views = self.scoped.views.lock();
        let position = scoped_views.iter().position(|view| *view == (self.certificate, at))?;
        scoped_views.swap_remove(position);
        self.scoped.server.inner.replica.views().end(at);
        Some(at)
    }

    /// Answer a query from a view. A view of another certificate is refused like one that has ended: as `SessionEnded`.
    pub(super) fn query_view(&self, at: LogIndex, query: &Query) -> Result<Answer, Refusal> {
        let is_own = self.scoped.views.lock().contains(&(self.certificate, at));
        if !is_own {
            return Err(Refusal::SessionEnded);
        }
        let state = self.scoped.server.inner.replica.views().get(at).ok_or(Refusal::SessionEnded)?;
        // `subtree` shows the certificate's directory as the whole tree; `no_orphans` hides all deleted files. The
        // check that a file lies within the directory can take long, so `compute` moves other tasks off this thread.
        compute(|| state.subtree(&self.scope.path, &no_orphans)?.answer(query).value)
    }
}
