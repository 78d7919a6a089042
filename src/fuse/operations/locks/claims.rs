//! Takes and releases [claims](crate::locks::claims), and applies the lock commands on a claimed file.

use super::request::LockRequest;
use crate::locks::claims::{CLAIM_MODE, CLAIMANT, CLAIMED};
use crate::mounted::Mounted;
use keelfs_fs::{Command, Credentials, Ino, LockStatus, Reply, SessionId};
use keelfs_proxy::Failure;
use std::sync::Arc;
use std::time::Instant;

impl Mounted {
    /// Refused while programs of other mounts hold locks on the inode. The program's request must already be counted,
    /// or the claim could be released as unused.
    pub(super) async fn claim(&self, ino: Ino, session: SessionId, deadline: Instant) -> Result<(), Failure> {
        if self.locks.claim_session(ino) == Some(session) {
            return Ok(());
        }
        let claim = Command::Lock { ino, owner: CLAIMANT, range: CLAIMED, mode: CLAIM_MODE, pid: 0, wait: false };
        let claimed = self.submit_lock(session, Credentials::default(), claim, deadline).await;
        match claimed {
            Ok(_) => self.locks.set_claimed(ino, Some(session)),
            // The cluster has certainly not granted the claim.
            Err(Failure::Refused(_) | Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => {}
            // The outcome is unknown, so the claim is not relied on, but is released later.
            Err(_) => self.locks.set_claimed(ino, None),
        }
        claimed.map(drop)
    }

    pub(super) fn apply_under_claim(&self, session: SessionId, command: &Command) -> Result<Reply, Failure> {
        Ok(self.locks.with_claimed(session, |locks| locks.apply(session, command))?)
    }

    pub(super) fn claimed_wait_status(&self, request: LockRequest, session: SessionId) -> Result<LockStatus, Failure> {
        let LockRequest { ino, owner, range, .. } = request;
        Ok(self.locks.with_claimed(session, |locks| Ok(locks.standing(ino, session, owner, range)))?)
    }

    pub(super) fn release_unused_claim(self: &Arc<Self>, ino: Ino) {
        if let Some(claimant) = self.locks.take_unused_claim(ino) {
            self.release(ino, vec![claimant]);
        }
    }
}
