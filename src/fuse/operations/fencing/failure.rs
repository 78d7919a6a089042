//! The error that a fenced program gets.

use crate::operations::call::Call;
use keelfs_fs::{Harm, Refusal};
use keelfs_proxy::Failure;

/// The cluster's refusal for an ended session, which becomes `EIO`.
pub(super) const FENCED: Failure = Failure::Refused(Refusal::SessionEnded);

impl Call {
    pub(super) fn fail_for_lost_lock(&self) -> Failure {
        self.note_harm(Harm::LostLock);
        FENCED
    }
}
