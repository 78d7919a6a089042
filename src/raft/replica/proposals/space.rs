//! Whether the disks have space for a proposal. The rules are in [`crate::members::disks`].

use crate::members::disks::{Decision, SILENT_AFTER, TransferAttempt};
use crate::replica::Replica;
use keelfs_base::limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX};
use keelfs_fs::Command;
use keelfs_net::NodeId;

const LARGEST_WRITE_BYTES: u64 = (BODY_BYTES_MAX + COMMAND_BYTES_MAX) as u64;

pub(super) enum Space {
    Enough,
    /// The command is refused for good.
    ClusterFull,
    /// The lack of space may be only this leader's, so the client should look for a leader, and try again.
    LeaderFull,
}

impl Replica {
    /// A full leader also asks for a transfer of leadership, if another node could do better.
    pub(super) fn check_space(&self, command: &Command) -> Space {
        let disks = &self.parts.disks;
        if command.grows() {
            match disks.decide(&self.parts.voters(), self.in_flight()) {
                Decision::Propose => {}
                Decision::Refuse => return Space::ClusterFull,
                Decision::Transfer => match disks.request_transfer() {
                    TransferAttempt::Running => return Space::LeaderFull,
                    TransferAttempt::Failed => return Space::ClusterFull,
                },
            }
        }
        // Commands that add nothing, such as an unlock, may use the reserve. When it is used up, the client must try
        // again until this disk has space, or another node leads.
        if disks.is_exhausted(self.in_flight()) {
            let is_other_with_space = |node: &NodeId| *node != self.parts.own && disks.has_space(*node);
            if self.parts.voters().all().iter().any(is_other_with_space) {
                disks.request_transfer();
            }
            return Space::LeaderFull;
        }
        Space::Enough
    }

    /// Leader only: whether the largest write would be refused for lack of space. A leader that has no contact with a
    /// majority does not know their disks, and returns `false`.
    pub fn are_disks_full(&self) -> bool {
        self.parts.disks.decide(&self.parts.voters(), LARGEST_WRITE_BYTES) == Decision::Refuse
            && self.hears_leader(SILENT_AFTER)
    }
}
