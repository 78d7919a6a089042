//! The leader decides whether there is room for a snapshot of the tree, before it proposes the command.
//!
//! The state machine cannot decide that: the nodes' disks differ, and finding out how much memory the snapshots take
//! means comparing trees, which would hold up all writers. So the command carries the leader's decision, the *verdict*,
//! and every replica follows it.

use crate::base::blocking::compute;
use crate::replica::{Replica, SnapshotVerdict};
use keelfs_fs::{Command, Request, SnapshotCommand};

impl Replica {
    /// If the request takes a snapshot of the tree, fill in the verdict of its command: whether memory and disks have
    /// room for the snapshot. Other requests are returned unchanged.
    pub(super) fn with_verdict(&self, mut request: Request) -> Request {
        let Request { session, sequence, .. } = request;
        let Command::Snapshot(command) = &mut request.command else { return request };
        // A repeated proposal, with the same session and sequence number, reuses its first verdict, so that mounts do
        // not have to wait for another one. A snapshot must not miss the changes that mounts with write-behind have
        // queued. If such mounts block the first proposal, the node makes them send their changes and pause, and then
        // proposes the request again. Computing a verdict can take long, and would prolong that pause.
        let last = self.last_verdict.lock().clone();
        match last {
            Some(last) if last.session == session && last.sequence == sequence => *command = last.command,
            // `compute` lets the node's other tasks run meanwhile.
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
