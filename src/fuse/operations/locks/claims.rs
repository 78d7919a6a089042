//! Takes and releases claims, and applies the lock commands on a claimed file.
//!
//! SQLite and LMDB share an *index* file as mapped memory, which works only within one mount. Before a program may lock
//! such a file, the mount takes one lock on it that excludes all other mounts, a [*claim*](crate::locks::claims). The
//! mount then keeps the locks of its own programs on that file itself, and sends no commands for them.

use super::request::LockRequest;
use crate::locks::claims::{CLAIM_MODE, CLAIMANT, CLAIMED};
use crate::mounted::Mounted;
use keelfs_fs::{Command, Credentials, Ino, LockStatus, Reply, SessionId};
use keelfs_proxy::Failure;
use std::sync::Arc;
use std::time::Instant;

impl Mounted {
    /// Claim an inode, so that programs of other mounts cannot lock it. Refused while they hold locks on it. The lock
    /// table must already have recorded the program's request, or the claim could be released as unused.
    pub(super) async fn claim(&self, ino: Ino, session: SessionId, deadline: Instant) -> Result<(), Failure> {
        if self.locks.claim_session(ino) == Some(session) {
            return Ok(());
        }
        // The claim is an exclusive lock on the whole file, by an owner number that no program has. It belongs to the
        // mount, and so has neither the process id nor the credentials of a caller.
        let claim = Command::Lock { ino, owner: CLAIMANT, range: CLAIMED, mode: CLAIM_MODE, pid: 0, wait: false };
        let claimed = self.submit_lock(session, Credentials::default(), claim, deadline).await;
        match claimed {
            Ok(_) => self.locks.set_claimed(ino, Some(session)),
            // The cluster has certainly not granted the claim, so there is nothing to record.
            Err(Failure::Refused(_) | Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => {}
            // The outcome is unknown. Record the claim without a session: it is not relied on, but is released later.
            Err(_) => self.locks.set_claimed(ino, None),
        }
        claimed.map(drop)
    }

    /// Apply a lock command to the locks that the mount keeps under its claims.
    pub(super) fn apply_under_claim(&self, session: SessionId, command: &Command) -> Result<Reply, Failure> {
        Ok(self.locks.with_claimed(session, |locks| locks.apply(session, command))?)
    }

    /// Whether a request that waits for a lock on a claimed file has got it. The mount keeps that lock, so it needs no
    /// query to the cluster.
    pub(super) fn claimed_wait_status(&self, request: LockRequest, session: SessionId) -> Result<LockStatus, Failure> {
        let LockRequest { ino, owner, range, .. } = request;
        Ok(self.locks.with_claimed(session, |locks| Ok(locks.standing(ino, session, owner, range)))?)
    }

    /// Release the claim on this inode, if there is one and no program of this mount holds or requests an `fcntl` lock
    /// there any more.
    pub(super) fn release_unused_claim(self: &Arc<Self>, ino: Ino) {
        if let Some(claimant) = self.locks.take_unused_claim(ino) {
            self.release(ino, vec![claimant]);
        }
    }
}
