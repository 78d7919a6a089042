//! Locks: `flock`, `fcntl` and open file description locks.
//!
//! The cluster keeps the locks, so they hold on all mounts. For example, `flock(fd, LOCK_EX)` becomes the command
//! `Lock`. If another owner holds the lock, the cluster queues the request, and the mount waits until a query shows the
//! grant.
//!
//! The kernel reports a close only by numbers: `flush` names the process's lock owner, whose fcntl locks end; `release`
//! names the flock owner; nothing names the owner of open file description locks. So the mount records which owner took
//! locks through which handle ([`locks`](crate::locks)), and releases the remaining ones with
//! the handle. Closing an inode without locks needs no log entry. Nor does an unlock by an owner without locks, which
//! some libraries send after each refused try.
//!
//! The reply to a close does not wait until the locks are released, because that needs a majority. The release
//! continues in the background until it succeeds, and a new lock request on the same inode waits for it. So a program
//! that locks right after a close does not conflict with the lock of the closed file.
//!
//! A wait for a lock has no deadline. It ends with the grant or with a signal to the caller. If both happen at once,
//! the caller may keep the lock, as POSIX allows. If the wait is abandoned, the lock that it may have got is released.
//!
//! On some files, the mount takes one lock that excludes all other mounts, a [claim](crate::locks::claims). It then
//! keeps the locks of its own programs itself.
//!
//! Locks end with the session that took them. After that, the handle fails with `EIO` until the file is opened again,
//! so that a program cannot continue as if it still held the lock. Its other changes are [fenced](super::fencing) too.

use super::call::Call;
use crate::abi::errno::{CallKind, of_failure, of_refusal};
use crate::abi::waiting::Signal;
use crate::locks::claims::{CLAIM_MODE, CLAIMANT, CLAIMED};
use crate::locks::indexes::LMDB_RANGE;
use crate::locks::{Begin, Requester, WantedLock};
use crate::mounted::Mounted;
use bytes::Bytes;
use fuser::Errno;
use futures_util::future::BoxFuture;
use keelfs_fs::{
    Answer, Command, Credentials, Harm, Ino, LockHolder, LockMode, LockOwner, LockRange, LockStatus, Query, Refusal,
    Reply, SessionId,
};
use keelfs_proxy::Failure;
use keelfs_proxy::ask;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// How long a wait for a lock may go on without noticing a signal.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(200);
/// The pause between two attempts, and between two looks at a lock that this mount keeps.
const QUERY_INTERVAL: Duration = Duration::from_millis(5);
/// Time limit of one attempt to release locks or to queue for one, and the pause before the next release attempt.
const ATTEMPT_TIME: Duration = Duration::from_secs(30);
const RELEASE_PAUSE: Duration = Duration::from_secs(1);

/// A request to lock or unlock a range.
#[derive(Clone, Copy, Debug)]
pub struct LockRequest {
    pub ino: Ino,
    pub handle: u64,
    pub owner: LockOwner,
    pub range: LockRange,
    pub mode: LockMode,
    pub pid: u32,
    /// The caller waits until the lock is free.
    pub wait: bool,
    /// The mount keeps the lock itself, under its claim of the file. This is decided when the request is counted.
    pub is_claimed: bool,
}

impl LockRequest {
    fn command(&self) -> Command {
        let LockRequest { ino, owner, range, mode, pid, wait, .. } = *self;
        Command::Lock { ino, owner, range, mode, pid, wait }
    }

    fn cancel(&self) -> Command {
        let LockRequest { ino, owner, range, .. } = *self;
        Command::CancelLock { ino, owner, range }
    }
}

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
            let own = self.mounted.locks.with_claimed(session, |locks| locks.test(ino, wanted));
            test(CLAIMANT, CLAIMED, CLAIM_MODE).await?.or(own.map_err(|refusal| of_refusal(&refusal))?)
        } else {
            test(owner, range, mode).await?
        };
        Ok(holder.map(|holder| if holder.session == session { holder } else { LockHolder { pid: 0, ..holder } }))
    }

    pub async fn lock(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        match request.mode {
            LockMode::Unlock => self.unlock(request).await,
            _ if request.range == LMDB_RANGE && self.mounted.locks.indexes().has_name_of_lmdb(request.ino) => {
                Box::pin(self.acquire_for_lmdb(request, signal)).await
            }
            LockMode::Shared | LockMode::Exclusive => self.acquire(request, signal).await,
        }
    }

    /// A lock on the first byte of what may be [LMDB's index](crate::locks::indexes). If LMDB's exclusive lock fails
    /// because of another mount, its wait for a shared lock must fail too.
    async fn acquire_for_lmdb(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        let locks = &self.mounted.locks;
        let ino = request.ino;
        let had_conflict = locks.indexes().take_lmdb_conflict(ino, request.handle);
        match (request.mode, request.wait) {
            (LockMode::Exclusive, false) => {
                locks.indexes().recognize(ino);
                let acquired = self.acquire(request, signal).await;
                if acquired.is_err() && locks.claim_session(ino).is_none() {
                    let until = Instant::now() + self.mounted.options.timeout;
                    locks.indexes().note_lmdb_conflict(ino, request.handle, until);
                }
                acquired
            }
            (LockMode::Shared, true) if had_conflict => {
                let message = format!(
                    "process {} cannot open an LMDB database, because another mount has it open; close it there first",
                    self.tid
                );
                self.mounted.warnings.warn("lmdb", message);
                Err(Errno::EAGAIN)
            }
            _ => self.acquire(request, signal).await,
        }
    }

    async fn unlock(&self, request: LockRequest) -> Result<(), Errno> {
        // Locks that are granted after this point are not affected by the unlock.
        let grants = self.mounted.locks.grants();
        if self.mounted.locks.needs_claim(request.ino, request.owner) {
            // Without a session, no lock is left.
            match self.mounted.under_claim(self.proxy().live_session(), &request.command()) {
                Ok(_) | Err(Failure::Refused(Refusal::SessionEnded)) => {}
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
            }
        } else if self.mounted.locks.may_be_held_by(request.ino, request.owner) {
            // Not fenced: an unlock is how a program gives up a lost lock.
            let unlocked = self.proxy().submit(self.credentials, request.command(), Bytes::new(), self.deadline).await;
            unlocked.map_err(|failure| of_failure(&failure, CallKind::Change))?;
        }
        self.mounted.locks.unlocked(request.ino, request.owner, request.range, grants);
        self.mounted.release_unused_claim(request.ino);
        self.mounted.fencing.remove_former_holders(request.ino);
        Ok(())
    }

    /// Try to get a lock until an attempt has a final outcome.
    async fn acquire(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        loop {
            self.wait_for_releases(request, signal).await?;
            match self.try_acquire(request, signal).await {
                Ok(AttemptOutcome::Held) => return Ok(()),
                Ok(AttemptOutcome::Interrupted) => return Err(Errno::EINTR),
                Ok(AttemptOutcome::Retry) => {}
                // The conflict may be with the lock of a file that was just closed.
                Err(Failure::Refused(Refusal::LockConflict)) if self.mounted.locks.is_releasing(request.ino) => {}
                // Another mount has claimed the file. The cluster has no queue for claims.
                Err(Failure::Refused(Refusal::LockConflict)) if request.wait => {
                    tokio::time::sleep(SIGNAL_INTERVAL).await;
                }
                Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Unknown) if request.wait => {}
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
            }
            if request.wait && signal.initialized() {
                return Err(Errno::EINTR);
            }
            tokio::time::sleep(QUERY_INTERVAL).await;
        }
    }

    /// Wait until no release on the inode is in progress. Requests that do not wait for a lock wait here until the
    /// deadline.
    async fn wait_for_releases(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        loop {
            let until = if request.wait { Instant::now() + SIGNAL_INTERVAL } else { self.deadline };
            let released = self.mounted.locks.wait_for_releases(request.ino);
            match tokio::time::timeout_at(until.into(), released).await {
                Ok(()) => return Ok(()),
                Err(_) if !request.wait => return Err(Errno::ETIMEDOUT),
                Err(_) if signal.initialized() => return Err(Errno::EINTR),
                Err(_) => {}
            }
        }
    }

    /// One attempt: count the request, send it, and wait for the grant if the cluster has queued it.
    async fn try_acquire(&self, request: LockRequest, signal: &Signal) -> Result<AttemptOutcome, Failure> {
        let deadline = if request.wait { Instant::now() + ATTEMPT_TIME } else { self.deadline };
        let session = self.proxy().session(deadline).await?;
        // Refuse a file with fenced pages. The new holder would share them with the former holder, and its stores would
        // be dropped with them.
        self.check_pages(request.ino, session).await?;

        let requester = Requester { owner: request.owner, handle: request.handle, session };
        let cancels = self.mounted.locks.cancels();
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
            Ok(Reply::Waiting) => self.await_grant(request, session, cancels, signal).await,
            Ok(_) => Ok(AttemptOutcome::Held),
            // The next attempt finds out whether this handle held locks in that session.
            Err(Failure::Refused(Refusal::SessionEnded)) => Ok(AttemptOutcome::Retry),
            Err(failure) => Err(failure),
        };
        attempt.end(&outcome);
        outcome
    }

    /// Wait until a queued request is granted or gone, or the caller gets a signal. `cancels`: the mount's
    /// [count](crate::locks::LockTable::cancels) from before the request was sent.
    async fn await_grant(
        &self,
        request: LockRequest,
        session: SessionId,
        cancels: u64,
        signal: &Signal,
    ) -> Result<AttemptOutcome, Failure> {
        let wait = (request.ino, request.owner, request.range);
        // The cluster does not know the waits under a claim, so those are polled.
        let mut waiter = if request.is_claimed { None } else { Some(self.proxy().lock_waiter(session, wait)) };
        // A signal takes effect only after a while. A call that is repeated after a signal queues last, so a program
        // with a fast timer would otherwise never get a busy lock.
        let earliest_cancel = Instant::now() + SIGNAL_INTERVAL;
        loop {
            let interrupted = async {
                signal.wait().await;
                tokio::time::sleep_until(earliest_cancel.into()).await;
            };
            let turn = async {
                match &mut waiter {
                    Some(waiter) => waiter.turn().await,
                    None => tokio::time::sleep(QUERY_INTERVAL).await,
                }
                self.wait_status(request, session).await
            };
            let status = tokio::select! {
                biased;
                () = interrupted => return self.cancel(request, session, cancels).await,
                status = turn => status,
            };
            match status {
                Some(LockStatus::Held { .. }) if self.mounted.locks.cancels() == cancels => {
                    return Ok(AttemptOutcome::Held);
                }
                Some(LockStatus::Held { .. }) => return self.confirm(request, session, AttemptOutcome::Retry).await,
                Some(LockStatus::Gone) => return Ok(AttemptOutcome::Retry),
                Some(LockStatus::Waiting) | None => {}
            }
        }
    }

    /// The state of a waiting request; `None`: no answer in time. If the nearest state still shows it as waiting, no
    /// linearizable query is needed. But only a linearizable query can confirm the grant, because a stale state may
    /// show an older lock.
    async fn wait_status(&self, request: LockRequest, session: SessionId) -> Option<LockStatus> {
        let LockRequest { ino, owner, range, .. } = request;
        let query = ask::lock_status(ino, session, owner, range).query;
        let deadline = Instant::now() + ATTEMPT_TIME;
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
    async fn cancel(&self, request: LockRequest, session: SessionId, cancels: u64) -> Result<AttemptOutcome, Failure> {
        self.mounted.locks.count_cancel();
        // If no other wait was cancelled meanwhile, a lock that the owner holds stems from this wait.
        match self.submit_about_wait(request, request.cancel(), session).await? {
            Reply::Locked { .. } if self.mounted.locks.cancels() == cancels + 1 => Ok(AttemptOutcome::Held),
            Reply::Locked { .. } => self.confirm(request, session, AttemptOutcome::Interrupted).await,
            _ => Ok(AttemptOutcome::Interrupted),
        }
    }

    /// The wait has ended and its owner holds the range. But the wait may have been cancelled for another thread of the
    /// owner, which held the range before, perhaps in another mode. So request the lock again without waiting. On a
    /// conflict this returns `otherwise`.
    async fn confirm(
        &self,
        request: LockRequest,
        session: SessionId,
        otherwise: AttemptOutcome,
    ) -> Result<AttemptOutcome, Failure> {
        match self.submit_about_wait(request, LockRequest { wait: false, ..request }.command(), session).await {
            Ok(_) => Ok(AttemptOutcome::Held),
            Err(Failure::Refused(Refusal::LockConflict)) => Ok(otherwise),
            // The lock may be held nevertheless.
            Err(_) => Err(Failure::Unknown),
        }
    }

    /// Submit a command about a wait that the cluster already has. Even if the command fails, the lock may still be
    /// granted.
    async fn submit_about_wait(
        &self,
        request: LockRequest,
        command: Command,
        session: SessionId,
    ) -> Result<Reply, Failure> {
        if request.is_claimed {
            return self.mounted.under_claim(session, &command);
        }
        // If the command times out, a grant that the mount has missed is released later. But that fails if the grant
        // merges with other locks of its owner. The owner must then learn of it, so the command gets more time.
        let may_merge = self.mounted.locks.is_held_by(request.ino, request.owner);
        let time = if may_merge { ATTEMPT_TIME } else { SIGNAL_INTERVAL * 5 };
        let deadline = Instant::now() + time;
        match self.proxy().submit_within(session, self.credentials, command, Bytes::new(), deadline).await {
            Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => Err(Failure::Unknown),
            reply => reply,
        }
    }
}

/// The result of one attempt to get a lock.
enum AttemptOutcome {
    Held,
    /// Cancelled because of a signal. No lock was granted.
    Interrupted,
    /// The lock is neither held nor queued.
    Retry,
}

/// A lock command in flight. The command runs to its end even if the caller is killed and the request is dropped. The
/// drop then releases the lock that the command got.
struct Attempt {
    mounted: Arc<Mounted>,
    request: LockRequest,
    requester: Requester,
    /// Sends the command. `None`: it has returned its reply.
    task: Option<BoxFuture<'static, Result<Reply, Failure>>>,
    /// The outcome is recorded in the lock table.
    ended: bool,
}

impl Attempt {
    fn start(call: &Call, request: LockRequest, requester: Requester, deadline: Instant) -> Attempt {
        let credentials = call.credentials;
        let mounted = call.mounted.clone();
        let task = Box::pin(async move {
            if request.is_claimed {
                mounted.claim(request.ino, requester.session, deadline).await?;
                mounted.proxy.confirm_session(requester.session, deadline).await?;
                return mounted.under_claim(requester.session, &request.command());
            }
            mounted.submit_lock(requester.session, credentials, request.command(), deadline).await
        });
        Attempt { mounted: call.mounted.clone(), request, requester, task: Some(task), ended: false }
    }

    /// Record the outcome in the lock table. If the outcome of a waiting request is unknown, nothing is recorded:
    /// another attempt follows, and dropping this one undoes it first.
    fn end(&mut self, outcome: &Result<AttemptOutcome, Failure>) {
        let holds = match outcome {
            Ok(AttemptOutcome::Held) => true,
            Ok(AttemptOutcome::Interrupted | AttemptOutcome::Retry) => false,
            Err(Failure::Refused(_) | Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => false,
            Err(_) if self.request.wait => return,
            // A lock whose outcome is unknown counts as held.
            Err(_) => true,
        };
        self.ended = true;
        self.mounted.locks.end(self.request.ino, self.requester, holds.then_some(self.request.range));
        if holds {
            self.mounted.fencing.add_holder(self.request.ino, self.requester, self.request.pid);
        }
        self.mounted.release_unused_claim(self.request.ino);
    }

    async fn reply(&mut self) -> Result<Reply, Failure> {
        let Some(task) = &mut self.task else { return Err(Failure::Unknown) };
        let reply = task.await;
        self.task = None;
        reply
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let mounted = self.mounted.clone();
        let task = self.task.take();
        let request = self.request;
        let requester = self.requester;
        mounted.locks.release_started(request.ino);
        mounted.locks.abandon(request.ino, requester);
        let runtime = mounted.runtime.clone();
        runtime.spawn(async move {
            if let Some(task) = task {
                // Only its end matters. The cancel that follows returns whether the lock is held.
                let _ = task.await;
            }
            mounted.undo(request, requester).await;
            mounted.release_unused_claim(request.ino);
            mounted.locks.release_ended(request.ino);
            mounted.fencing.remove_former_holders(request.ino);
        });
    }
}

impl Mounted {
    /// Release all locks of these owners on the inode, in the background and with retries until it succeeds.
    pub fn release(self: &Arc<Self>, ino: Ino, owners: Vec<LockOwner>) -> JoinHandle<()> {
        let mounted = self.clone();
        self.runtime.spawn(async move {
            for owner in owners {
                mounted.locks.release_claimed(ino, owner);
                mounted.submit_until_done(Command::ReleaseOwner { ino, owner }).await;
                mounted.locks.release_ended(ino);
            }
            mounted.fencing.remove_former_holders(ino);
        })
    }

    /// Submit a lock command, unless a query shows that it would be refused.
    ///
    /// A refused command is a log entry too, and a standby may try a lock for ever. So after many refusals a lock
    /// counts as *polled*, and each try begins with a query. Like the command, that query is linearizable, and recalls
    /// the courtesy of a silent holder (docs/architecture-features.md).
    ///
    /// The first tries are commands, and so are the next ones once a query has found the lock free. If the holder
    /// unlocks and locks again at once, only a command can come in between.
    async fn submit_lock(
        &self,
        session: SessionId,
        credentials: Credentials,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        let submit = |command| self.proxy.submit_within(session, credentials, command, Bytes::new(), deadline);
        let Command::Lock { ino, owner, range, mode, wait: false, .. } = command else {
            return submit(command).await;
        };

        let lock = WantedLock { ino, range, mode };
        if self.locks.is_polled(lock) {
            match self.proxy.query(Query::TestLock { ino, session, owner, range, mode }, deadline).await {
                Ok(Answer::Lock(Some(_))) => return Err(Refusal::LockConflict.into()),
                Ok(_) => self.locks.note_free(lock),
                Err(Failure::Refused(_) | Failure::Stopped(_) | Failure::Damaged(_)) => {}
                Err(failure @ (Failure::Borrowed | Failure::Backlog)) => return Err(failure),
                // No command was sent, so the lock must not count as perhaps held.
                Err(Failure::NoMajority | Failure::Unknown) => return Err(Failure::NoMajority),
            }
        }

        let reply = submit(command).await;
        match reply {
            Ok(_) => self.locks.note_free(lock),
            Err(Failure::Refused(Refusal::LockConflict)) => self.locks.note_refused(lock),
            Err(_) => {}
        }
        reply
    }

    /// Claim an inode for a counted request, so that programs of other mounts cannot lock it. Refused while they hold
    /// locks on it.
    async fn claim(&self, ino: Ino, session: SessionId, deadline: Instant) -> Result<(), Failure> {
        if self.locks.claim_session(ino) == Some(session) {
            return Ok(());
        }
        let claim = Command::Lock { ino, owner: CLAIMANT, range: CLAIMED, mode: CLAIM_MODE, pid: 0, wait: false };
        let claimed = self.submit_lock(session, Credentials::default(), claim, deadline).await;
        match claimed {
            Ok(_) => self.locks.set_claimed(ino, Some(session)),
            Err(Failure::Refused(_) | Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => {}
            Err(_) => self.locks.set_claimed(ino, None),
        }
        claimed.map(drop)
    }

    /// Apply a lock command to the locks that the mount keeps under its claims.
    fn under_claim(&self, session: SessionId, command: &Command) -> Result<Reply, Failure> {
        Ok(self.locks.with_claimed(session, |locks| locks.apply(session, command))?)
    }

    /// The state of a waiting request among the locks that the mount keeps under its claims.
    fn claimed_wait_status(&self, request: LockRequest, session: SessionId) -> Result<LockStatus, Failure> {
        let LockRequest { ino, owner, range, .. } = request;
        Ok(self.locks.with_claimed(session, |locks| Ok(locks.standing(ino, session, owner, range)))?)
    }

    fn release_unused_claim(self: &Arc<Self>, ino: Ino) {
        if let Some(claimant) = self.locks.take_unused_claim(ino) {
            self.release(ino, vec![claimant]);
        }
    }

    /// Cancel an abandoned request and release the lock that it got, unless the owner may be using it.
    async fn undo(&self, request: LockRequest, requester: Requester) {
        self.locks.count_cancel();
        let submit = async |command| {
            if request.is_claimed {
                self.under_claim(requester.session, &command).ok()
            } else {
                self.submit_until_done(command).await
            }
        };
        let cancelled = submit(request.cancel()).await;
        let is_held = matches!(cancelled, Some(Reply::Locked { .. }));
        if is_held {
            // If the owner may be using the lock, this call has already ended the request.
            let must_release = self.locks.must_release(request.ino, requester, request.range);
            if !must_release {
                return;
            }
            let unlock = LockRequest { mode: LockMode::Unlock, wait: false, ..request };
            submit(unlock.command()).await;
        }
        self.locks.abandoned_ended(request.ino, requester);
    }

    /// Submit a command until the cluster replies. Only for commands that may be executed more than once. `None`: the
    /// inode or the session does not exist any more, and neither do the locks; or this process is stopping.
    async fn submit_until_done(&self, command: Command) -> Option<Reply> {
        loop {
            let deadline = Instant::now() + ATTEMPT_TIME;
            match self.proxy.submit(Credentials::default(), command.clone(), Bytes::new(), deadline).await {
                Ok(reply) => return Some(reply),
                Err(Failure::Refused(_) | Failure::Stopped(_)) => return None,
                Err(
                    Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Unknown | Failure::Damaged(_),
                ) => {
                    tokio::time::sleep(RELEASE_PAUSE).await;
                }
            }
        }
    }
}
