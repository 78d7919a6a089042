//! The error that a fenced program gets.

use crate::operations::call::Call;
use keelfs_fs::{Harm, Refusal};
use keelfs_proxy::Failure;

/// The failure of a refused change. Programs get `EIO`.
pub(super) const FENCED: Failure = Failure::Refused(Refusal::SessionEnded);

impl Call {
    /// Record that the caller gets an error for a lost lock, and return that error.
    pub(super) fn fail_for_lost_lock(&self) -> Failure {
        self.note_harm(Harm::LostLock);
        FENCED
    }
}
