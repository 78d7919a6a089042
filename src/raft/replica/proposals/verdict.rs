//! The leader decides whether there is room for a snapshot of the tree, before it proposes the command.
//!
//! The state machine cannot decide that: the nodes' disks differ, and finding out how much memory the snapshots take
//! means comparing trees, which would hold up all writers. So the command carries the leader's decision, the *verdict*,
//! and every replica follows it.

use crate::base::blocking::compute;
use crate::replica::{Replica, SnapshotVerdict};
use keelfs_fs::{Command, Request, SnapshotCommand};

impl Replica {
    /// If the request takes a snapshot of the tree, fill in the verdict of its command.
    pub(super) fn with_verdict(&self, mut request: Request) -> Request {
        let Request { session, sequence, .. } = request;
        let Command::Snapshot(command) = &mut request.command else { return request };
        // If mounts with write-behind block the first proposal, they send their changes and pause until the request is
        // proposed again. Computing a verdict can take long, and would prolong that pause. So a repeated proposal
        // reuses its first verdict.
        let last = self.last_verdict.lock().clone();
        match last {
            Some(last) if last.session == session && last.sequence == sequence => *command = last.command,
            _ => compute(|| self.state().fill_verdict(command, self.are_disks_full())),
        }
        // `RunSchedule` has a verdict too. But the node proposes that command itself, without a session, so session and
        // sequence number would not tell one such request from the next.
        if matches!(command, SnapshotCommand::Create { .. }) {
            *self.last_verdict.lock() = Some(SnapshotVerdict { session, sequence, command: command.clone() });
        }
        request
    }
}
