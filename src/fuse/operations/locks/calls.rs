//! The three things that a program can ask about a lock: to test it, to take it, and to unlock it.
//!
//! The cluster decides each of them, unless the file needs a [claim](super::claims). The mount then keeps the locks of
//! its own programs on that file.

use super::request::LockRequest;
use crate::abi::errno::{CallKind, of_failure, of_refusal};
use crate::abi::waiting::Signal;
use crate::locks::claims::{CLAIM_MODE, CLAIMANT, CLAIMED};
use crate::locks::indexes::LMDB_RANGE;
use crate::operations::call::Call;
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{Ino, LockHolder, LockMode, LockOwner, LockRange, Refusal};
use keelfs_proxy::{Failure, ask};

impl Call {
    /// `fcntl(F_GETLK)`: the first conflicting lock. For a lock of another mount, the process id is 0, because the
    /// process may be on another machine.
    pub async fn test_lock(
        &self,
        ino: Ino,
        owner: LockOwner,
        range: LockRange,
        mode: LockMode,
    ) -> Result<Option<LockHolder>, Errno> {
        // Locks of files that were closed on this mount do not count.
        let released = tokio::time::timeout_at(self.deadline.into(), self.mounted.locks.wait_for_releases(ino)).await;
        released.map_err(|_| Errno::ETIMEDOUT)?;
        let session = self.proxy().session(self.deadline).await;
        let session = session.map_err(|failure| of_failure(&failure, CallKind::Query))?;
        let test = |owner, range, mode| self.ask(ask::test_lock(ino, session, owner, range, mode));
        // On a file that needs a claim, the conflict is with another mount, or else with a program of this mount.
        let holder = if self.mounted.locks.needs_claim(ino, owner) {
            let wanted = LockHolder { session, owner, range, mode, pid: 0 };
            let on_this_mount = self.mounted.locks.with_claimed(session, |locks| locks.test(ino, wanted));
            let on_other_mount = test(CLAIMANT, CLAIMED, CLAIM_MODE).await?;
            on_other_mount.or(on_this_mount.map_err(|refusal| of_refusal(&refusal))?)
        } else {
            test(owner, range, mode).await?
        };
        Ok(holder.map(|holder| if holder.session == session { holder } else { LockHolder { pid: 0, ..holder } }))
    }

    /// Lock or unlock a range. `signal` is set when the caller gets a signal.
    pub async fn lock(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        match request.mode {
            LockMode::Unlock => self.unlock(request).await,
            _ if request.range == LMDB_RANGE && self.mounted.locks.indexes().has_name_of_lmdb(request.ino) => {
                Box::pin(self.acquire_for_lmdb(request, signal)).await
            }
            LockMode::Shared | LockMode::Exclusive => self.acquire(request, signal).await,
        }
    }

    async fn unlock(&self, request: LockRequest) -> Result<(), Errno> {
        // The lock table numbers its grants. Locks that are granted while this unlock is in flight must stay recorded.
        let last_grant = self.mounted.locks.grants();
        if self.mounted.locks.needs_claim(request.ino, request.owner) {
            // If the session has ended, its locks have ended too, so the unlock has nothing left to do.
            match self.mounted.under_claim(self.proxy().live_session(), &request.command()) {
                Ok(_) | Err(Failure::Refused(Refusal::SessionEnded)) => {}
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
            }
        } else if self.mounted.locks.may_be_held_by(request.ino, request.owner) {
            // Unlike other changes, an unlock is sent even for a fenced program: that is how it gives up a lost lock.
            let unlocked = self.proxy().submit(self.credentials, request.command(), Bytes::new(), self.deadline).await;
            unlocked.map_err(|failure| of_failure(&failure, CallKind::Change))?;
        }
        self.mounted.locks.unlocked(request.ino, request.owner, request.range, last_grant);
        self.mounted.release_unused_claim(request.ino);
        self.mounted.fencing.remove_former_holders(request.ino);
        Ok(())
    }
}
