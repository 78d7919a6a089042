//! Gets a lock, in as many attempts as that takes.
//!
//! An attempt has three steps. First it waits for any [*release*](super::release) on the inode: the locks of a closed
//! file are ended in the background, and until then could conflict with the request. Second, it *counts* the request as
//! pending in the mount's [lock table](crate::locks), so that a later close knows that there may be a lock to end.
//! Third, it sends the command, and waits for the grant if the cluster has queued the request.
//!
//! Only one mount at a time may lock the index file of an SQLite or LMDB database. For a request on such a file, the
//! mount first needs a [*claim*](crate::locks::claims): a lock of its own, which excludes all other mounts.
//!
//! A request that waits for its lock, such as `flock` without `LOCK_NB`, has no deadline. For example, if the majority
//! is lost meanwhile, the mount makes new attempts until the lock is granted or the caller gets a signal.

use super::attempt::Attempt;
use super::queued::QueuedRequest;
use super::request::{ATTEMPT_TIME, AttemptOutcome, LockRequest, POLL_PAUSE, SIGNAL_INTERVAL};
use crate::abi::errno::{CallKind, of_failure};
use crate::abi::waiting::Signal;
use crate::locks::{Begin, Requester};
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Harm, Refusal, Reply};
use keelfs_proxy::Failure;
use std::time::Instant;

impl Call {
    /// Make attempts to get a lock until one has a final outcome. `signal` becomes initialized when the caller gets a
    /// signal.
    pub(super) async fn acquire(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        loop {
            self.wait_for_releases(request, signal).await?;
            match self.make_attempt(request, signal).await {
                Ok(AttemptOutcome::Held) => return Ok(()),
                Ok(AttemptOutcome::Interrupted) => return Err(Errno::EINTR),
                Ok(AttemptOutcome::Retry) => {}
                // The conflict may be with the lock of a file that was just closed.
                Err(Failure::Refused(Refusal::LockConflict)) if self.mounted.locks.is_releasing(request.ino) => {}
                // A request that waits is normally queued, and not refused. Here the cluster has refused the claim that
                // the request needs, because another mount has locked the file. Claims are not queued, so try again,
                // after the longest pause that still notices a signal in time.
                Err(Failure::Refused(Refusal::LockConflict)) if request.wait => {
                    tokio::time::sleep(SIGNAL_INTERVAL).await;
                }
                // Each of these failures means that one attempt has timed out. A wait for a lock has no deadline, so it
                // goes on.
                Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Unknown) if request.wait => {}
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
            }
            // A signal interrupts only a request that waits for its lock. Other requests end by their deadline.
            if request.wait && signal.initialized() {
                return Err(Errno::EINTR);
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }

    /// Wait until no release on the inode is in progress. A request that waits for its lock can be interrupted by a
    /// signal, and any other ends at its deadline.
    async fn wait_for_releases(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        let released = || self.mounted.locks.wait_for_releases(request.ino);
        if !request.wait {
            return tokio::time::timeout_at(self.deadline.into(), released()).await.or(Err(Errno::ETIMEDOUT));
        }
        loop {
            let next_signal_check = Instant::now() + SIGNAL_INTERVAL;
            match tokio::time::timeout_at(next_signal_check.into(), released()).await {
                Ok(()) => return Ok(()),
                Err(_) if signal.initialized() => return Err(Errno::EINTR),
                Err(_) => {}
            }
        }
    }

    /// One attempt: count the request, send it, and wait for the grant if the cluster has queued it.
    async fn make_attempt(&self, request: LockRequest, signal: &Signal) -> Result<AttemptOutcome, Failure> {
        let deadline = if request.wait { Instant::now() + ATTEMPT_TIME } else { self.deadline };
        let session = self.proxy().session(deadline).await?;
        // Refuse the lock if a process that has mapped this file has lost a lock. The mount then writes none of the
        // file's pages back. All mappings on this mount share those pages, so a new holder's stores would be lost too.
        self.check_pages_not_fenced(request.ino, session).await?;

        let requester = Requester { owner: request.owner, handle: request.handle, session };
        // A cancel by another thread can make this request look granted. To notice that, `await_grant` needs the
        // number of the mount's cancels from before the request is sent.
        let cancels_before = self.mounted.locks.cancels();
        match self.mounted.locks.begin(request.ino, requester) {
            Begin::Counted => {}
            Begin::Releasing => return Ok(AttemptOutcome::Retry),
            // The kernel identifies a lock's owner by a number, and has reused the number of a closed file. The cluster
            // would take that file's locks for the caller's, so they must be released first.
            Begin::Reused => {
                self.mounted.release(request.ino, vec![request.owner]);
                return Ok(AttemptOutcome::Retry);
            }
            // This handle held locks in a session that has ended. It gets no new ones, so that its program cannot go on
            // as if it had held them all along. `note_harm` makes the mount report the caller's process as affected.
            Begin::Lapsed => {
                self.note_harm(Harm::LostLock);
                return Err(Failure::Refused(Refusal::SessionEnded));
            }
        }

        let request = LockRequest { is_claimed: self.mounted.locks.needs_claim(request.ino, request.owner), ..request };
        let mut attempt = Attempt::start(self, request, requester, deadline);
        let outcome = match attempt.reply().await {
            Ok(Reply::Waiting) => self.await_grant(&QueuedRequest { request, session, cancels_before }, signal).await,
            Ok(_) => Ok(AttemptOutcome::Held),
            // The next attempt finds out whether this handle held locks in that session.
            Err(Failure::Refused(Refusal::SessionEnded)) => Ok(AttemptOutcome::Retry),
            Err(failure) => Err(failure),
        };
        attempt.record_outcome(&outcome);
        outcome
    }
}
