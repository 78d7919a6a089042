//! The error that a fenced program gets.
//!
//! A lock ends with the mount's session, but the program that held it keeps running, while another machine may take the
//! lock. So the program is [*fenced*](super): the mount refuses its changes, without sending them to the cluster.

use crate::operations::call::Call;
use keelfs_fs::{Harm, Refusal};
use keelfs_proxy::Failure;

/// The failure of a fenced change. The mount uses the cluster's refusal for an ended session, which becomes `EIO`.
pub(super) const FENCED: Failure = Failure::Refused(Refusal::SessionEnded);

impl Call {
    /// Return [`FENCED`], and record the caller's process, so that the mount can report it as having lost a lock.
    pub(super) fn fail_for_lost_lock(&self) -> Failure {
        self.note_harm(Harm::LostLock);
        FENCED
    }
}
