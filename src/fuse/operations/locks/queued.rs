//! Waits for a lock request that the cluster has queued.
//!
//! The wait ends with the grant or with a signal to the caller. If both happen at once, the caller may keep the lock,
//! as POSIX allows.
//!
//! The status `Held` alone does not prove a grant: it only means that the owner no longer waits for the range, and
//! holds it in some mode. All threads of a process are one owner of `fcntl` locks, and the *cancel* that the mount
//! sends after a signal ends the waits of all of them for that range. For example:
//!
//! 1. A process holds a shared lock. Its threads A and B both wait for an exclusive lock on the same range.
//! 2. A gets a signal, and its cancel removes both waits.
//! 3. B asks for its status, and gets `Held` because of the old shared lock.
//!
//! So the mount counts its cancels. If another wait was cancelled since the request was sent, [`Call::confirm_grant`]
//! must check the lock.

use super::request::{ATTEMPT_TIME, AttemptOutcome, LockRequest, POLL_PAUSE, SIGNAL_INTERVAL};
use crate::abi::waiting::Signal;
use crate::operations::call::Call;
use bytes::Bytes;
use keelfs_fs::{Command, LockStatus, Refusal, Reply, SessionId};
use keelfs_proxy::{Failure, ask};
use std::time::{Duration, Instant};

/// The time limit of a command that cancels or confirms a wait. See [`Call::submit_about_wait`] for the exception.
const CANCEL_TIME: Duration = SIGNAL_INTERVAL.saturating_mul(5);

pub(super) struct QueuedRequest {
    pub request: LockRequest,
    pub session: SessionId,
    /// The mount's count of cancels before the request was sent.
    pub cancels_before: u64,
}

enum Confirmation {
    Granted,
    NotGranted,
}

impl Call {
    pub(super) async fn await_grant(&self, queued: &QueuedRequest, signal: &Signal) -> Result<AttemptOutcome, Failure> {
        let LockRequest { ino, owner, range, is_claimed, .. } = queued.request;
        // The cluster does not know the waits on a claimed file, so those are polled.
        let mut waiter =
            if is_claimed { None } else { Some(self.proxy().lock_waiter(queued.session, (ino, owner, range))) };
        // A program repeats an interrupted call, which then joins the end of the queue. If each signal cancelled the
        // wait at once, a program with a fast timer would never get a busy lock. So every wait lasts a minimum time.
        let earliest_cancel = Instant::now() + SIGNAL_INTERVAL;
        loop {
            let interrupted = async {
                signal.wait().await;
                tokio::time::sleep_until(earliest_cancel.into()).await;
            };
            let next_status = async {
                match &mut waiter {
                    Some(waiter) => waiter.turn().await,
                    None => tokio::time::sleep(POLL_PAUSE).await,
                }
                self.query_status(queued).await
            };
            let status = tokio::select! {
                biased;
                () = interrupted => return self.cancel_wait(queued).await,
                status = next_status => status,
            };
            match status {
                Ok(LockStatus::Waiting) => {}
                Ok(LockStatus::Held { .. }) => break,
                // A refusal means that the inode or the session is gone, and the wait with it.
                Ok(LockStatus::Gone) | Err(Failure::Refused(_)) => return Ok(AttemptOutcome::Retry),
                // There was no answer in time, so ask again.
                Err(_) => {}
            }
        }

        if self.mounted.locks.cancels() == queued.cancels_before {
            return Ok(AttemptOutcome::Held);
        }
        match self.confirm_grant(queued).await? {
            Confirmation::Granted => Ok(AttemptOutcome::Held),
            Confirmation::NotGranted => Ok(AttemptOutcome::Retry),
        }
    }

    async fn query_status(&self, queued: &QueuedRequest) -> Result<LockStatus, Failure> {
        let QueuedRequest { request, session, .. } = *queued;
        let deadline = Instant::now() + ATTEMPT_TIME;
        // The locks under a claim hold only while the claim's session lives.
        if request.is_claimed {
            self.proxy().confirm_session(session, deadline).await?;
            return self.mounted.claimed_wait_status(request, session);
        }

        // A stale state is enough to show that the request still waits. Only a linearizable query can confirm the
        // grant, because a stale state may show an older lock.
        let query = ask::lock_status(request.ino, session, request.owner, request.range).query;
        if let Ok(LockStatus::Waiting) = self.proxy().peek(query.clone(), deadline).await.and_then(ask::typed) {
            return Ok(LockStatus::Waiting);
        }
        self.proxy().query(query, deadline).await.and_then(ask::typed)
    }

    /// The lock may have been granted just before, and the caller then keeps it.
    async fn cancel_wait(&self, queued: &QueuedRequest) -> Result<AttemptOutcome, Failure> {
        self.mounted.locks.count_cancel();
        let Reply::Locked { .. } = self.submit_about_wait(queued, queued.request.cancel()).await? else {
            return Ok(AttemptOutcome::Interrupted);
        };

        // This proves a grant only if this cancel is the only one since the request.
        if self.mounted.locks.cancels() == queued.cancels_before + 1 {
            return Ok(AttemptOutcome::Held);
        }
        match self.confirm_grant(queued).await? {
            Confirmation::Granted => Ok(AttemptOutcome::Held),
            Confirmation::NotGranted => Ok(AttemptOutcome::Interrupted),
        }
    }

    /// Request the wanted lock again without waiting, which succeeds if the owner has it already.
    async fn confirm_grant(&self, queued: &QueuedRequest) -> Result<Confirmation, Failure> {
        let try_lock = LockRequest { wait: false, ..queued.request };
        match self.submit_about_wait(queued, try_lock.command()).await {
            Ok(_) => Ok(Confirmation::Granted),
            Err(Failure::Refused(Refusal::LockConflict)) => Ok(Confirmation::NotGranted),
            // The lock may be held nevertheless.
            Err(_) => Err(Failure::Unknown),
        }
    }

    /// If the command does not get through, the wait may still be granted, so its outcome is `Unknown`.
    async fn submit_about_wait(&self, queued: &QueuedRequest, command: Command) -> Result<Reply, Failure> {
        let QueuedRequest { request, session, .. } = *queued;
        if request.is_claimed {
            return self.mounted.apply_under_claim(session, &command);
        }
        // If this command times out, the request is abandoned and undone, so a short time limit is usually enough. But
        // a new lock that has merged with the owner's other locks cannot be unlocked alone. The program must then learn
        // the real outcome.
        let may_merge = self.mounted.locks.is_held_by(request.ino, request.owner);
        let time = if may_merge { ATTEMPT_TIME } else { CANCEL_TIME };
        let deadline = Instant::now() + time;
        match self.proxy().submit_within(session, self.credentials, command, Bytes::new(), deadline).await {
            Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => Err(Failure::Unknown),
            reply => reply,
        }
    }
}
