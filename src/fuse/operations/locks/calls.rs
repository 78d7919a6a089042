//! The three things that a program can ask about a lock: to test it, to take it, and to unlock it.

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
        // The locks of a closed file must not be reported as conflicts.
        let released = tokio::time::timeout_at(self.deadline.into(), self.mounted.locks.wait_for_releases(ino)).await;
        released.map_err(|_| Errno::ETIMEDOUT)?;
        let session = self.proxy().session(self.deadline).await;
        let session = session.map_err(|failure| of_failure(&failure, CallKind::Query))?;

        let conflict = if self.mounted.locks.needs_claim(ino, owner) {
            self.conflict_under_claim(ino, LockHolder { session, owner, range, mode, pid: 0 }).await?
        } else {
            self.ask(ask::test_lock(ino, session, owner, range, mode)).await?
        };
        Ok(conflict.map(|holder| if holder.session == session { holder } else { LockHolder { pid: 0, ..holder } }))
    }

    /// A lock of another mount that would prevent the claim, or else the lock of a program of this mount.
    async fn conflict_under_claim(&self, ino: Ino, wanted: LockHolder) -> Result<Option<LockHolder>, Errno> {
        let on_this_mount = self.mounted.locks.with_claimed(wanted.session, |locks| locks.test(ino, wanted));
        let test_claim = ask::test_lock(ino, wanted.session, CLAIMANT, CLAIMED, CLAIM_MODE);
        let on_other_mount = self.ask(test_claim).await?;
        Ok(on_other_mount.or(on_this_mount.map_err(|refusal| of_refusal(&refusal))?))
    }

    pub async fn lock(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        match request.mode {
            LockMode::Unlock => self.unlock(request).await,
            // The box keeps this rare case from enlarging the future of every lock request.
            _ if request.range == LMDB_RANGE && self.mounted.locks.indexes().has_name_of_lmdb(request.ino) => {
                Box::pin(self.acquire_for_lmdb(request, signal)).await
            }
            LockMode::Shared | LockMode::Exclusive => self.acquire(request, signal).await,
        }
    }

    async fn unlock(&self, request: LockRequest) -> Result<(), Errno> {
        // A lock that is granted while this unlock is in flight must stay in the lock table.
        let last_grant = self.mounted.locks.grants();
        if self.mounted.locks.needs_claim(request.ino, request.owner) {
            // If the session has ended, its locks have ended too.
            match self.mounted.apply_under_claim(self.proxy().live_session(), &request.command()) {
                Ok(_) | Err(Failure::Refused(Refusal::SessionEnded)) => {}
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
            }
        } else if self.mounted.locks.may_be_held_by(request.ino, request.owner) {
            // Unlike other changes, an unlock is sent even if the program has lost a lock: that is how it gives up that
            // lock.
            let unlocked = self.proxy().submit(self.credentials, request.command(), Bytes::new(), self.deadline).await;
            unlocked.map_err(|failure| of_failure(&failure, CallKind::Change))?;
        }
        self.mounted.locks.unlocked(request.ino, request.owner, request.range, last_grant);
        self.mounted.release_unused_claim(request.ino);
        self.mounted.fencing.remove_former_holders(request.ino);
        Ok(())
    }
}
