//! Locks: `flock`, `fcntl` and open file description locks.
//!
//! The cluster keeps the locks, so they hold on all mounts. For example, `flock(fd, LOCK_EX)` becomes the command
//! `Lock`. If another owner holds the lock, the cluster queues the request, and the mount waits until a query shows the
//! grant.
//!
//! A close must end locks, but the kernel does not always say which. The kernel identifies the holder of a lock by a
//! number, the *owner*, and an open file by another number, its *handle*. At each close of a descriptor, `FUSE_FLUSH`
//! names the owner whose fcntl locks end. At the last close of a handle, `FUSE_RELEASE` names the owner of an flock.
//! Neither names the owner of open file description locks. So the mount's [*lock table*](crate::locks) records which
//! owner took locks through which handle, and the last close of a handle ends all locks that were taken through it.
//!
//! A lock request is *counted* in that table from before it is sent until its outcome is known. So if the table has
//! neither a lock nor a request on an inode, the mount holds no lock there, and a close needs no log entry. Nor does an
//! unlock by an owner without locks, which some libraries send after each refused try.
//!
//! A *release* is the mount's work of ending an owner's locks in the cluster. That needs a majority, so the reply to a
//! close does not wait for it. The release continues in the background until it succeeds, and a new lock request on the
//! same inode waits for it. So a program that locks right after a close does not conflict with the closed file's lock.
//!
//! A wait for a lock has no deadline. It ends with the grant or with a signal to the caller. If both happen at once,
//! the caller may keep the lock, as POSIX allows. If the caller is killed, its request is *abandoned*, and the mount
//! releases the lock that the request may have got.
//!
//! SQLite and LMDB share an *index* file as mapped memory, which works only within one mount. Before a program may lock
//! such a file, the mount takes one lock on it that excludes all other mounts, a [*claim*](crate::locks::claims). The
//! mount then keeps the locks of its own programs on that file itself, and sends no commands for them.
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
/// The pause between two attempts to get a lock, and between two checks whether a wait on a claimed file has ended.
const QUERY_INTERVAL: Duration = Duration::from_millis(5);
/// The time limit of a command that cancels or confirms a wait. See [`Call::submit_about_wait`] for the exception.
const CANCEL_TIME: Duration = SIGNAL_INTERVAL.saturating_mul(5);
/// Time limit of one attempt to release locks or to queue for one.
const ATTEMPT_TIME: Duration = Duration::from_secs(30);
/// The pause before a failed release is sent again.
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
    /// The mount keeps the lock itself, under its claim of the file. Each attempt sets this anew.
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

    /// A lock on the first byte of a file whose name suggests [LMDB's index](crate::locks::indexes).
    ///
    /// LMDB first tries an exclusive lock. If that fails, LMDB concludes that another process has set up the index,
    /// waits for a shared lock, and then trusts the index. But if that process runs on another mount, its stores into
    /// the mapped index may never have been written back. So if the exclusive lock has failed because of another mount,
    /// the wait for the shared lock must fail too.
    async fn acquire_for_lmdb(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        let locks = &self.mounted.locks;
        let ino = request.ino;
        let had_conflict = locks.indexes().take_lmdb_conflict(ino, request.handle);
        match (request.mode, request.wait) {
            (LockMode::Exclusive, false) => {
                // LMDB begins with this request, so from now on the file counts as an index and needs a claim.
                locks.indexes().recognize(ino);
                let acquired = self.acquire(request, signal).await;
                // A program of this mount that held the lock would hold it under the mount's claim. So a failure
                // without a claim counts as a conflict with another mount.
                if acquired.is_err() && locks.claim_session(ino).is_none() {
                    // LMDB's wait for the shared lock follows at once. The record expires in case no such wait comes.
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
                // A request that waits is normally queued, and not refused. Here the cluster has refused the claim that
                // the request needs, because another mount has locked the file. Claims are not queued, so try again,
                // after the longest pause that still notices a signal in time.
                Err(Failure::Refused(Refusal::LockConflict)) if request.wait => {
                    tokio::time::sleep(SIGNAL_INTERVAL).await;
                }
                // A wait for a lock has no deadline, so it outlasts these failures.
                Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Unknown) if request.wait => {}
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
            }
            // A signal interrupts only a request that waits for its lock. Other requests end by their deadline.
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
        // All mappings of a file on this mount share its pages. If a process with such a mapping has lost a lock, the
        // mount refuses to write any of these pages back. A new holder's stores into them would be lost too, so refuse
        // the lock.
        self.check_pages(request.ino, session).await?;

        let requester = Requester { owner: request.owner, handle: request.handle, session };
        let cancels_before = self.mounted.locks.cancels();
        match self.mounted.locks.begin(request.ino, requester) {
            Begin::Counted => {}
            Begin::Releasing => return Ok(AttemptOutcome::Retry),
            // The kernel has reused the owner number of a closed file, whose locks must be released first.
            Begin::Reused => {
                self.mounted.release(request.ino, vec![request.owner]);
                return Ok(AttemptOutcome::Retry);
            }
            // This handle held locks in a session that has ended.
            Begin::Lapsed => {
                self.note_harm(Harm::LostLock);
                return Err(Failure::Refused(Refusal::SessionEnded));
            }
        }

        let request = LockRequest { is_claimed: self.mounted.locks.needs_claim(request.ino, request.owner), ..request };
        let mut attempt = Attempt::start(self, request, requester, deadline);
        let outcome = match attempt.reply().await {
            Ok(Reply::Waiting) => self.await_grant(request, session, cancels_before, signal).await,
            Ok(_) => Ok(AttemptOutcome::Held),
            // The next attempt finds out whether this handle held locks in that session.
            Err(Failure::Refused(Refusal::SessionEnded)) => Ok(AttemptOutcome::Retry),
            Err(failure) => Err(failure),
        };
        attempt.end(&outcome);
        outcome
    }

    /// Wait until a queued request is granted or gone, or the caller gets a signal.
    ///
    /// The cluster reports `Held` if the owner no longer waits for the range, and holds it in any mode. That alone does
    /// not prove a grant, because a cancel ends the waits of all threads of the owner for that range:
    ///
    /// 1. A process holds a shared lock. Its threads A and B both wait for an exclusive lock on the same range.
    /// 2. A gets a signal, and its cancel removes both waits.
    /// 3. B asks for its status, and gets `Held` because of the old shared lock.
    ///
    /// So the mount counts its cancels, and `cancels_before` is that count from before the request was sent. If the
    /// count has changed, [`Call::confirm`] must check the lock.
    async fn await_grant(
        &self,
        request: LockRequest,
        session: SessionId,
        cancels_before: u64,
        signal: &Signal,
    ) -> Result<AttemptOutcome, Failure> {
        let wait = (request.ino, request.owner, request.range);
        // The cluster does not know the waits on a claimed file. Such a wait has no waiter, and is checked by a timer.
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

    /// The owner holds the range, but perhaps only by an [older lock in another mode](Call::await_grant). To find out,
    /// request the wanted lock again without waiting, which succeeds if the owner has it already. On a conflict, this
    /// returns `otherwise`.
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
        // If this command times out, the drop of the `Attempt` cancels the wait in the background, and unlocks the
        // range if the wait was granted. So a short time limit is usually enough. But if the owner holds other locks on
        // the file, the new lock may have merged with them, and cannot be unlocked alone. The program must then learn
        // the real outcome, so the command gets more time.
        let may_merge = self.mounted.locks.is_held_by(request.ino, request.owner);
        let time = if may_merge { ATTEMPT_TIME } else { CANCEL_TIME };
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

    /// Record the outcome in the lock table.
    ///
    /// If the outcome of a waiting request is unknown, nothing is recorded. The drop of this attempt then cancels the
    /// request and releases its lock, before the next attempt begins.
    fn end(&mut self, outcome: &Result<AttemptOutcome, Failure>) {
        let holds = match outcome {
            Ok(AttemptOutcome::Held) => true,
            Ok(AttemptOutcome::Interrupted | AttemptOutcome::Retry) => false,
            Err(Failure::Refused(_) | Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => false,
            Err(_) if self.request.wait => return,
            // The cluster may have granted the lock. Count it as held, so that the close of the file releases it.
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
        // New requests on the inode wait until this one is undone, as they wait for any release.
        mounted.locks.release_started(request.ino);
        mounted.locks.abandon(request.ino, requester);
        let runtime = mounted.runtime.clone();
        runtime.spawn(async move {
            if let Some(task) = task {
                // The command must end before it is cancelled. The reply to the cancel tells whether it got the lock.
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
    ///
    /// The `owners` must come from the lock table, which counts one release in progress for each owner that it hands
    /// out. This function reports the end of each of those releases to the table.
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
    /// A refused command costs a log entry too, and a standby program may try a lock for ever. So after many refusals a
    /// lock counts as *polled*, and each try begins with a query. The query is linearizable, so it refuses only what
    /// the command would refuse. It also has the command's side effect: the cluster extends the session of a silent
    /// mount only until another client asks for one of its locks (*courtesy* in docs/architecture-features.md).
    ///
    /// A lock no longer counts as polled once it was found free. Its holder may lock again right after each unlock. A
    /// command alone can arrive in between, but a command that first waits for a query would always come too late.
    async fn submit_lock(
        &self,
        session: SessionId,
        credentials: Credentials,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        let submit = |command| self.proxy.submit_within(session, credentials, command, Bytes::new(), deadline);
        // Only a request that does not wait can be polled.
        let Command::Lock { ino, owner, range, mode, wait: false, .. } = command else {
            return submit(command).await;
        };

        let lock = WantedLock { ino, range, mode };
        if self.locks.is_polled(lock) {
            match self.proxy.query(Query::TestLock { ino, session, owner, range, mode }, deadline).await {
                Ok(Answer::Lock(Some(_))) => return Err(Refusal::LockConflict.into()),
                Ok(_) => self.locks.note_free(lock),
                // The query has told nothing about the lock, so let the command decide.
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
        // The claim belongs to the mount, and so has neither the process id nor the credentials of a caller.
        let claim = Command::Lock { ino, owner: CLAIMANT, range: CLAIMED, mode: CLAIM_MODE, pid: 0, wait: false };
        let claimed = self.submit_lock(session, Credentials::default(), claim, deadline).await;
        match claimed {
            Ok(_) => self.locks.set_claimed(ino, Some(session)),
            Err(Failure::Refused(_) | Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => {}
            // The outcome is unknown. Record the claim without a session: it is not relied on, but is released later.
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
            // If the owner has other locks or requests on the inode, this lock cannot be told apart from them. The
            // table then ends the request itself, and counts the lock as held until the owner closes the file.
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
