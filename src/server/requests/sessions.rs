//! Requests about the files that mounts have open.
//!
//! Opening a file writes no log entry, so the cluster does not know who has a file open. The mounts are asked in two
//! cases:
//!
//! * A deleted file, an *orphan*, must stay while it is open. So the session of each mount *holds* the orphan until the
//!   mount reports it as unused. Each mount regularly asks its node for the orphans that its session holds.
//! * A user wants to see the open files. The node then runs a [*poll*](crate::open_files): for two seconds, it asks its
//!   mounts for reports, and collects them.

use super::parts::{Server, respond};
use super::waiting::{UNKNOWN_DEPENDENCIES, no_blockers};
use bytes::Bytes;
use futures_util::FutureExt;
use keelfs_base::timing::LEADERLESS_TIME;
use keelfs_fs::State;
use keelfs_protocol::*;
use keelfs_raft::compute;
use std::sync::Arc;

/// The most orphans in one response.
const ORPHANS_MAX: usize = 4096;

impl Server {
    /// The next orphans, above the inode `after`, for which this session must report whether it uses them.
    pub(super) fn orphans(&self, GetOrphans { session, after }: GetOrphans) -> (Response, Bytes) {
        let orphans = self.inner.replica.state().orphans_of(session, after, ORPHANS_MAX);
        // A node cannot call its mounts. So during a poll of open files, this response has a body, which asks the mount
        // to report its open files. The content of the body does not matter.
        let body = if self.inner.open_files_poll.is_running() { Bytes::from_static(b"census") } else { Bytes::new() };
        (respond::<GetOrphans>(Ok(orphans)), body)
    }

    /// Whether an idle mount may renew its session seldom, because the session holds nothing: no lock, no delegation,
    /// and no orphan that the mount may have open. Only a node whose state is up to date may say yes. A state that is
    /// older than `client_time` may lack the mount's last commands.
    pub(super) fn may_idle(&self, MayRest { session, heard: client_time }: MayRest) -> Response {
        let state = self.inner.replica.state();
        // A node that is cut off must say no. Another client may have deleted a file meanwhile, and this session would
        // then hold an orphan of which this node does not know.
        let is_connected = self.inner.replica.hears_leader(LEADERLESS_TIME);
        let is_up_to_date = is_connected && state.cluster_time() >= client_time;
        respond::<MayRest>(Ok(is_up_to_date && state.may_idle(session)))
    }

    /// Poll this node's mounts for their open files. A mount whose session has ended meanwhile is left out.
    pub(super) async fn open_files(&self) -> Response {
        let reports = self.inner.open_files_poll.collect().await;
        let state = self.inner.replica.state();
        let labelled = |(session, files)| Some(OpenFiles { label: state.session_label(session)?.into(), files });
        respond::<ListOpenFiles>(Ok(reports.into_iter().filter_map(labelled).collect()))
    }

    pub(super) fn receive_open_files(&self, ReportOpenFiles { session, files }: ReportOpenFiles) -> Response {
        self.inner.open_files_poll.receive(session, files);
        respond::<ReportOpenFiles>(Ok(()))
    }

    /// The labels of the mounts that may still use files which were deleted in the part of the tree that `place`
    /// selects.
    pub(super) async fn users_of_deleted(&self, GetUsersOfDeleted { place, wait_ms }: GetUsersOfDeleted) -> Response {
        // The search may take long, so `compute` moves the node's other tasks to another thread.
        // `UNKNOWN_DEPENDENCIES`: no client caches the result, so none needs to know what would outdate it.
        // `no_blockers`: the search does not wait for changes that mounts have queued.
        let find_users = |state: &Arc<State>| (compute(|| state.users_of_deleted(&place)), UNKNOWN_DEPENDENCIES);
        let users = self.with_state(Freshness::Linearizable, deadline(wait_ms), no_blockers, find_users);
        respond::<GetUsersOfDeleted>(users.boxed().await)
    }
}
