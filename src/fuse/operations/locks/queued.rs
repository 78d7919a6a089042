//! Waits for a lock request that the cluster has queued.
//!
//! The wait has no deadline. It ends with the grant or with a signal to the caller. If both happen at once, the caller
//! may keep the lock, as POSIX allows.
//!
//! The mount learns of the grant by asking for the request's status. The cluster tells locks apart only by their
//! *owner*, and all threads of a process are one owner of `fcntl` locks. It reports `Held` if the owner no longer waits
//! for the range, and holds it in any mode. That alone does not prove a grant, because the *cancel* that the mount
//! sends after a signal ends the waits of all threads of the owner for that range:
//!
//! 1. A process holds a shared lock. Its threads A and B both wait for an exclusive lock on the same range.
//! 2. A gets a signal, and its cancel removes both waits.
//! 3. B asks for its status, and gets `Held` because of the old shared lock.
//!
//! So the mount counts its cancels, and `cancels_before` is that count from before the request was sent. If the count
//! has changed, [`Call::confirm`] must check the lock.
//!
//! The index file of an SQLite or LMDB database is a special case. The mount [*claims*](crate::locks::claims) such a
//! file by a lock of its own, and then keeps its programs' locks and waits itself, without telling the cluster.

use super::request::{ATTEMPT_TIME, AttemptOutcome, LockRequest, QUERY_INTERVAL, SIGNAL_INTERVAL};
use crate::abi::waiting::Signal;
use crate::operations::call::Call;
use bytes::Bytes;
use keelfs_fs::{Command, LockStatus, Refusal, Reply, SessionId};
use keelfs_proxy::{Failure, ask};
use std::time::{Duration, Instant};

/// The time limit of a command that cancels or confirms a wait. See [`Call::submit_about_wait`] for the exception.
const CANCEL_TIME: Duration = SIGNAL_INTERVAL.saturating_mul(5);

impl Call {
    /// Wait until a queued request is granted or gone, or the caller gets a signal.
    pub(super) async fn await_grant(
        &self,
        request: LockRequest,
        session: SessionId,
        cancels_before: u64,
        signal: &Signal,
    ) -> Result<AttemptOutcome, Failure> {
        let wait = (request.ino, request.owner, request.range);
        // A waiter sleeps until the cluster may have ended the wait, and its `turn` returns then. The cluster does not
        // know the waits on a claimed file, so such a wait has no waiter, and is checked by a timer.
        let mut waiter = if request.is_claimed { None } else { Some(self.proxy().lock_waiter(session, wait)) };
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
                    None => tokio::time::sleep(QUERY_INTERVAL).await,
                }
                self.wait_status(request, session).await
            };
            let status = tokio::select! {
                biased;
                () = interrupted => return self.cancel(request, session, cancels_before).await,
                status = next_status => status,
            };
            match status {
                Some(LockStatus::Held { .. }) if self.mounted.locks.cancels() == cancels_before => {
                    return Ok(AttemptOutcome::Held);
                }
                // Some wait was cancelled meanwhile, so the lock may not stem from this request.
                Some(LockStatus::Held { .. }) => return self.confirm(request, session, AttemptOutcome::Retry).await,
                Some(LockStatus::Gone) => return Ok(AttemptOutcome::Retry),
                Some(LockStatus::Waiting) | None => {}
            }
        }
    }

    /// The state of a waiting request. `None`: there was no answer in time.
    async fn wait_status(&self, request: LockRequest, session: SessionId) -> Option<LockStatus> {
        let LockRequest { ino, owner, range, .. } = request;
        let query = ask::lock_status(ino, session, owner, range).query;
        let deadline = Instant::now() + ATTEMPT_TIME;
        // The mount keeps the locks under a claim itself, but they hold only while the claim's session lives.
        if request.is_claimed {
            let status = match self.proxy().confirm_session(session, deadline).await {
                Ok(()) => self.mounted.claimed_wait_status(request, session),
                Err(failure) => Err(failure),
            };
            return match status {
                Err(Failure::Refused(_)) => Some(LockStatus::Gone),
                status => status.ok(),
            };
        }

        // The connected node's own state may be stale, but it is enough to show that the request still waits. Only a
        // linearizable query can confirm the grant, because a stale state may show an older lock.
        if let Ok(LockStatus::Waiting) = self.proxy().peek(query.clone(), deadline).await.and_then(ask::typed) {
            return Some(LockStatus::Waiting);
        }
        match self.proxy().query(query, deadline).await.and_then(ask::typed) {
            Ok(status) => Some(status),
            // The inode was deleted, and its locks with it.
            Err(Failure::Refused(_)) => Some(LockStatus::Gone),
            Err(_) => None,
        }
    }

    /// Cancel a wait after a signal. The lock may have been granted just before, and the caller then keeps it.
    async fn cancel(
        &self,
        request: LockRequest,
        session: SessionId,
        cancels_before: u64,
    ) -> Result<AttemptOutcome, Failure> {
        self.mounted.locks.count_cancel();
        // `Locked` says only that the owner holds the range, as `Held` does in `await_grant`. It proves a grant if the
        // cancel just counted is the only one since the request was sent.
        match self.submit_about_wait(request, request.cancel(), session).await? {
            Reply::Locked { .. } if self.mounted.locks.cancels() == cancels_before + 1 => Ok(AttemptOutcome::Held),
            Reply::Locked { .. } => self.confirm(request, session, AttemptOutcome::Interrupted).await,
            _ => Ok(AttemptOutcome::Interrupted),
        }
    }

    /// The owner holds the range, but perhaps only by an older lock in another mode. To find out, request the wanted
    /// lock again without waiting, which succeeds if the owner has it already. If that request conflicts with another
    /// owner's lock, nothing was granted, and the result is `on_conflict`.
    async fn confirm(
        &self,
        request: LockRequest,
        session: SessionId,
        on_conflict: AttemptOutcome,
    ) -> Result<AttemptOutcome, Failure> {
        match self.submit_about_wait(request, LockRequest { wait: false, ..request }.command(), session).await {
            Ok(_) => Ok(AttemptOutcome::Held),
            Err(Failure::Refused(Refusal::LockConflict)) => Ok(on_conflict),
            // The lock may be held nevertheless.
            Err(_) => Err(Failure::Unknown),
        }
    }

    /// Submit a command about a wait that the cluster has already queued. If the command does not get through, the wait
    /// may still be granted, so its outcome is `Unknown`.
    async fn submit_about_wait(
        &self,
        request: LockRequest,
        command: Command,
        session: SessionId,
    ) -> Result<Reply, Failure> {
        if request.is_claimed {
            return self.mounted.under_claim(session, &command);
        }
        // If this command times out, the request is abandoned (`super::attempt`): the mount cancels the wait in the
        // background, and unlocks the range if the wait was granted. So a short time limit is usually enough. But if
        // the owner holds other locks on the file, the new lock may have merged with them, and cannot be unlocked
        // alone. The program must then learn the real outcome, so the command gets more time.
        let may_merge = self.mounted.locks.is_held_by(request.ino, request.owner);
        let time = if may_merge { ATTEMPT_TIME } else { CANCEL_TIME };
        let deadline = Instant::now() + time;
        match self.proxy().submit_within(session, self.credentials, command, Bytes::new(), deadline).await {
            Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => Err(Failure::Unknown),
            reply => reply,
        }
    }
}
