//! Whether the disks have space for a proposal. The rules are in [`crate::members::disks`].
//!
//! The leader checks before it proposes a command, so that no change is half done. If only the leader's own disk is
//! full, the command is not refused: the client tries again while the leadership is transferred.

use crate::members::disks::{Decision, SILENT_AFTER};
use crate::replica::Replica;
use keelfs_base::limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX};
use keelfs_fs::{Command, Refusal};
use keelfs_net::NodeId;
use keelfs_protocol::TryError;

const LARGEST_WRITE_BYTES: u64 = (BODY_BYTES_MAX + COMMAND_BYTES_MAX) as u64;

impl Replica {
    /// Check that the disks have space for a command. Returns the final refusal if the cluster is full.
    ///
    /// If the lack of space may be only this leader's, the result is the error `NotLeader`, although this node still
    /// leads. That error makes the client look for a leader, and try again.
    pub(super) fn check_space(&self, command: &Command) -> Result<Option<Refusal>, TryError> {
        let disks = &self.parts.disks;
        // A command *grows* the tree if it can add data, inodes or attributes.
        if command.grows() {
            match disks.decide(&self.parts.voters(), self.in_flight()) {
                Decision::Propose => {}
                Decision::Refuse => return Ok(Some(Refusal::NoSpace)),
                Decision::Transfer => {
                    // A majority has space, but this leader has none. `begin_transfer` asks a background task to
                    // transfer leadership. It returns `false` once no node has taken over for some time, and the
                    // cluster then counts as full.
                    let may_get_new_leader = disks.begin_transfer();
                    if may_get_new_leader {
                        return Err(TryError::NotLeader { leader: None });
                    }
                    return Ok(Some(Refusal::NoSpace));
                }
            }
        }
        // Commands that add nothing, such as an unlock, may use the *reserve*, the space that the log has set aside for
        // a full disk. But the last bytes of the reserve are kept for votes. When only those are left, the client must
        // try again until this disk has space, or another node leads.
        if disks.is_exhausted(self.in_flight()) {
            // Hand over if another voter has space. The client gets the same error whether that succeeds or not.
            let is_other_with_space = |node: &NodeId| *node != self.parts.own && disks.has_space(*node);
            if self.parts.voters().all().iter().any(is_other_with_space) {
                disks.begin_transfer();
            }
            return Err(TryError::NotLeader { leader: None });
        }
        Ok(None)
    }

    /// Leader only: whether the largest write would be refused for lack of space. A leader that has no contact with a
    /// majority does not know their disks, and returns `false`.
    pub fn are_disks_full(&self) -> bool {
        self.parts.disks.decide(&self.parts.voters(), LARGEST_WRITE_BYTES) == Decision::Refuse
            // On the leader itself, `hears_leader` means that a majority has responded within this time.
            && self.hears_leader(SILENT_AFTER)
    }

    /// Like [`Replica::are_disks_full`], but as if all witnesses had space. This tells whether deleting old data would
    /// help. Such a deletion makes room on the data nodes, but not on a witness, which keeps only recent bodies.
    pub fn are_data_nodes_full(&self) -> bool {
        self.parts.disks.decide_for_data_nodes(&self.parts.voters(), LARGEST_WRITE_BYTES) == Decision::Refuse
            && self.hears_leader(SILENT_AFTER)
    }
}
