//! The leader decides whether there is room for a snapshot of the tree, before it proposes the command.

use crate::base::blocking::compute;
use crate::replica::{Replica, SnapshotVerdict};
use keelfs_fs::{Command, Request, SnapshotCommand};

impl Replica {
    /// If the request takes a snapshot of the tree, add the leader's *verdict* to its command: whether memory and disks
    /// have room for the snapshot, and which older snapshots must be deleted for it.
    pub(super) fn with_verdict(&self, mut request: Request) -> Request {
        let Request { session, sequence, .. } = request;
        let Command::Snapshot(command) = &mut request.command else { return request };
        // A snapshot needs a moment in which no mount has a delegation for write-behind. If delegations block the
        // snapshot, the node recalls them and proposes the same request again. The mounts that held the delegations
        // pause until that second proposal. Computing a verdict can take long and would prolong their pause, so the
        // second proposal reuses the verdict of the first.
        let last = self.last_verdict.lock().clone();
        match last {
            Some(last) if last.session == session && last.sequence == sequence => *command = last.command,
            _ => compute(|| self.state().fill_verdict(command, self.are_disks_full())),
        }
        if matches!(command, SnapshotCommand::Create { .. }) {
            *self.last_verdict.lock() = Some(SnapshotVerdict { session, sequence, command: command.clone() });
        }
        request
    }
}
