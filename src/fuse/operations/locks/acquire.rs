//! Gets a lock, in as many *attempts* as that takes, each with one command `Lock`.
//!
//! A request that waits for its lock has no deadline. If the majority is lost meanwhile, the mount makes new attempts
//! until the lock is granted or the caller gets a signal.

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
    pub(super) async fn acquire(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        loop {
            self.wait_for_releases(request, signal).await?;
            match self.make_attempt(request, signal).await {
                Ok(AttemptOutcome::Held) => return Ok(()),
                Ok(AttemptOutcome::Interrupted) => return Err(Errno::EINTR),
                Ok(AttemptOutcome::Retry) => {}
                // The conflict may be with the lock of a file that was just closed.
                Err(Failure::Refused(Refusal::LockConflict)) if self.mounted.locks.is_releasing(request.ino) => {}
                // The cluster has refused the claim that the request needs. Claims are not queued, so try again, after
                // the longest pause that still notices a signal in time.
                Err(Failure::Refused(Refusal::LockConflict)) if request.wait => {
                    tokio::time::sleep(SIGNAL_INTERVAL).await;
                }
                // One attempt has timed out.
                Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Unknown) if request.wait => {}
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
            }
            if request.wait && signal.initialized() {
                return Err(Errno::EINTR);
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }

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

    async fn make_attempt(&self, request: LockRequest, signal: &Signal) -> Result<AttemptOutcome, Failure> {
        let deadline = if request.wait { Instant::now() + ATTEMPT_TIME } else { self.deadline };
        let session = self.proxy().session(deadline).await?;
        // The mount writes no fenced pages back. All mappings on this mount share those pages, so a new holder's stores
        // would be lost too.
        self.check_pages_not_fenced(request.ino, session).await?;

        let requester = Requester { owner: request.owner, handle: request.handle, session };
        // `await_grant` needs the number of cancels from before the request is sent.
        let cancels_before = self.mounted.locks.cancels();
        match self.mounted.locks.begin(request.ino, requester) {
            Begin::Counted => {}
            Begin::Releasing => return Ok(AttemptOutcome::Retry),
            Begin::Reused => {
                self.mounted.release(request.ino, vec![request.owner]);
                return Ok(AttemptOutcome::Retry);
            }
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
