//! Decides in the handshake of a connection whether the other node may take part in the cluster.

use super::{AdmissionControl, Process};
use crate::members::progress;
use bytes::Bytes;
use keelfs_fs::{LogIndex, NodeStart, RejectionReason};
use keelfs_net::{AdmissionCheck, Message, NodeId, Rejection, Release, Start};
use keelfs_protocol::{GetStatus, Request, Response};
use std::time::Instant;

impl AdmissionCheck for AdmissionControl {
    fn admit(&self, node: NodeId, start: &Start) -> Result<(), Rejection> {
        // Until this node has loaded its state, it has no records to check against, and lets every handshake succeed.
        // During that time, it connects to its peers only to repair its own log or Raft snapshot.
        let Some(published) = self.published.get() else { return Ok(()) };
        published.state().check_start(node, &node_start(start)).map_err(rejection)?;
        self.check_log_end(node, start).map_err(rejection)
    }

    /// Called when another node has rejected this process.
    fn expelled(&self, rejection: Rejection) {
        let _ = self.rejected.set(rejection);
    }

    fn release_request(&self) -> Option<Message> {
        Request::from(GetStatus {}).message(Bytes::new()).ok()
    }

    fn check_release(&self, response: &Message) -> Result<(), String> {
        let Ok(Response::Status(status)) = Response::from_message(response) else { return Ok(()) };
        let Some(release) = Release::parse(&status.version) else { return Ok(()) };
        self.releases.lock().insert(status.node, (status.run, release));
        release.check_peer(status.node)
    }
}

impl AdmissionControl {
    /// `Err`: this start of a node has told a release that is too old, when this node called it.
    pub fn recall_release(&self, node: NodeId, start: &Start) -> Result<(), String> {
        match self.releases.lock().get(&node) {
            Some((run, release)) if *run == start.run => release.check_peer(node),
            _ => Ok(()),
        }
    }

    /// Reject a process whose log ends before an entry that its node has acknowledged.
    ///
    /// The replicated state reveals such a log too, but its records are some seconds old. The leader knows at once what
    /// a node has acknowledged.
    ///
    /// A process is checked only on its first connection. `start.log_end` is the end of its log at its start, so once
    /// the process has acknowledged new entries, another check would reject it wrongly.
    fn check_log_end(&self, node: NodeId, start: &Start) -> Result<(), RejectionReason> {
        let process = Process { incarnation: start.incarnation, run: start.run };
        let mut checked = self.checked.lock();
        let latest = checked.get(&node).map(|(latest, _)| *latest);
        // A process that is still opening its log does not know where the log ends, and sends `u64::MAX`. It is checked
        // when it connects again.
        let is_opening_log = start.log_end == u64::MAX;
        if latest == Some(process) || is_opening_log {
            return Ok(());
        }

        let acknowledged = self.acknowledged_by(node);
        if start.log_end < acknowledged {
            return Err(RejectionReason::OldLog { node, found: start.log_end, known: acknowledged });
        }

        // A delayed handshake of an earlier process must not replace the record of a later process, which would then be
        // checked again.
        if latest.is_none_or(|latest| latest.incarnation <= process.incarnation) {
            checked.insert(node, (process, Instant::now()));
        }
        Ok(())
    }

    /// The last committed entry that another node is known to have. Only a leader knows one; otherwise this is 0.
    ///
    /// An acknowledged entry that is not committed does not count, because a later leader may have made the node remove
    /// it. No leader removes a committed entry, so the result is right even if this node has been deposed unawares.
    fn acknowledged_by(&self, node: NodeId) -> u64 {
        let metrics = self.metrics.now();
        // A leader's metrics also list its own progress, which is not an acknowledgement of another node.
        if node == metrics.id {
            return 0;
        }
        let committed = metrics.cluster_committed.map_or(0, |id| id.index);
        progress::matched(&metrics, node).map_or(0, |matched| matched.min(committed))
    }
}

pub fn node_start(start: &Start) -> NodeStart {
    let Start { instance, incarnation, run, log_end } = *start;
    NodeStart { instance: instance.as_u128(), incarnation, run, log_end: LogIndex(log_end) }
}

pub(super) fn rejection(reason: RejectionReason) -> Rejection {
    let removed = matches!(reason, RejectionReason::Removed { .. });
    let advice = match reason {
        RejectionReason::Removed { .. } => "its machine can join again as a new node",
        RejectionReason::Wiped { .. } | RejectionReason::OldStart { .. } | RejectionReason::OldLog { .. } => {
            "it must not vote again, and a new node must replace it"
        }
    };
    Rejection { removed, why: format!("{reason}; {advice}") }
}
