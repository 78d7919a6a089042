//! Requests about orphans, and about the files that mounts have open.

use super::parts::{Server, respond};
use super::waiting::{UNKNOWN_DEPENDENCIES, no_blockers};
use bytes::Bytes;
use futures_util::FutureExt;
use keelfs_base::timing::LEADERLESS_TIME;
use keelfs_fs::State;
use keelfs_protocol::*;
use keelfs_raft::compute;
use std::sync::Arc;

const ORPHANS_MAX: usize = 4096;

impl Server {
    pub(super) fn orphans(&self, GetOrphans { session, after }: GetOrphans) -> (Response, Bytes) {
        let orphans = self.inner.replica.state().orphans_of(session, after, ORPHANS_MAX);
        // Any body asks the mount to report its open files.
        let body = if self.inner.open_files_poll.is_running() { Bytes::from_static(b"census") } else { Bytes::new() };
        (respond::<GetOrphans>(Ok(orphans)), body)
    }

    /// Only a node whose state is up to date may say yes.
    pub(super) fn may_idle(&self, MayRest { session, heard: client_time }: MayRest) -> Response {
        let state = self.inner.replica.state();
        // If this node is cut off, the session may keep an orphan of which this node does not know.
        let is_connected = self.inner.replica.hears_leader(LEADERLESS_TIME);
        let is_up_to_date = is_connected && state.cluster_time() >= client_time;
        respond::<MayRest>(Ok(is_up_to_date && state.may_idle(session)))
    }

    /// A mount whose session has ended meanwhile is left out.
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

    pub(super) async fn users_of_deleted(&self, GetUsersOfDeleted { place, wait_ms }: GetUsersOfDeleted) -> Response {
        // The search may take long. No client caches its result, and it does not wait for queued changes.
        let find_users = |state: &Arc<State>| (compute(|| state.users_of_deleted(&place)), UNKNOWN_DEPENDENCIES);
        let users = self.with_state(Freshness::Linearizable, deadline(wait_ms), no_blockers, find_users);
        respond::<GetUsersOfDeleted>(users.boxed().await)
    }
}
