//! The library's locks on files. They conflict with `flock` on any mount of the cluster, and with each other.
//!
//! A lock ends when its session expires. So a holder that has lost its connection must notice that, and stop, before
//! the cluster ends the session and gives the lock to the next holder.
//!
//! Each lock has a session of its own. That lets each lock have its own lifetime (`ttl`), and lets one log entry end
//! both the lock and the files that it has [published](Lock::publish).
//!
//! Each command of the holder *renews* the session: the cluster ends the session no earlier than one lifetime after
//! that command arrived. The holder does not know the time of arrival, so it counts from when it *sent* its last
//! command that was acknowledged. Its clock keeps running while the machine is suspended. In sixths of the lifetime:
//!
//! | after | what happens |
//! |---|---|
//! | 1/6 | the holder renews the session; at the latest after [`KEEP_ALIVE_INTERVAL`] |
//! | 4/6 | the lock counts as lost: the holder begins to stop |
//! | 5/6 | the holder must have stopped. The rest is a margin, in case the clocks run at different rates |
//!
//! A lock is on an inode, but clients find it by a path. If the file is removed or replaced, the next client locks
//! another inode, and the cluster does not keep the two holders apart. The first lock is then *displaced*. Its holder
//! checks the path regularly, and counts the lock as lost once it notices that.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::path::TreePath;
use super::read::check_is_file;
use super::transaction::Transaction;
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::{SESSION_LIFETIMES_NS, SESSION_TTL_NS};
use keelfs_base::timing::KEEP_ALIVE_INTERVAL;
use keelfs_fs::{
    Attributes, Command, ExpiryChange, Ino, Location, LockMode, LockOwner, LockRange, LockStatus, NewNode, Refusal,
    Reply,
};
use keelfs_proxy::{Failure, InUse, Sender, ask, since_boot};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

/// Each lock has its own session, so one owner serves all.
const OWNER: LockOwner = LockOwner::Flock(0);
const WHOLE_FILE: LockRange = LockRange { start: 0, end: u64::MAX };
/// The first tries of a renewal are short, so that the client soon moves on from a node that does not answer.
const RENEWAL_TIMEOUTS: [Duration; 4] =
    [Duration::from_secs(1), Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];
const RENEWAL_PAUSE: Duration = Duration::from_millis(10);
/// How often a waiter checks that it still reaches the cluster.
const REACHABILITY_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How often [`Lock::lost`] reads the clock. One long timer would not do, because timers stand still while the machine
/// is suspended.
const CLOCK_PAUSE: Duration = Duration::from_millis(50);
/// The pause before a waiter that has lost its place in the queue asks again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How often a holder checks whether its lock is displaced.
const PATH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most time that the holder of a displaced lock has to stop.
const DISPLACED_TIME_MAX: Duration = Duration::from_secs(5);
const BARRIER_TIME: Duration = Duration::from_secs(5);
/// The earliest time since the boot, which has always passed.
const ALREADY_PASSED: Duration = Duration::ZERO;

/// How to lock. By default the lock is exclusive, and is waited for without a limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct LockOptions {
    is_shared: bool,
    wait: Option<Duration>,
    ttl: Option<Duration>,
    /// See [`Client::lock_root`].
    is_of_root: bool,
}

impl LockOptions {
    /// The defaults.
    pub fn new() -> LockOptions {
        LockOptions::default()
    }

    /// Exclude only exclusive locks.
    pub fn shared(self) -> LockOptions {
        LockOptions { is_shared: true, ..self }
    }

    /// Fail with [`ErrorKind::LockBusy`] after this time; with zero, at once.
    pub fn wait(self, wait: Duration) -> LockOptions {
        LockOptions { wait: Some(wait), ..self }
    }

    /// How long a holder that has died blocks others: from 2 seconds to an hour. Default: 30 seconds. Below 10 seconds,
    /// the election of a leader may end the lock.
    pub fn ttl(self, ttl: Duration) -> LockOptions {
        LockOptions { ttl: Some(ttl), ..self }
    }
}

/// A lock that is held. Dropping it releases it in the background.
pub struct Lock {
    session: Arc<LockSession>,
    ino: Ino,
    token: u64,
    _renewer: Renewer,
    /// Keeps the inode if it loses its name. Otherwise the cluster would delete the inode with its queue of waiters,
    /// who would at once lock a new file at the path while this holder still runs.
    _in_use: InUse,
    _watching: AbortOnDropHandle<()>,
}

/// The session of a lock, which the lock shares with its background tasks. Its points in time count from the boot.
struct LockSession {
    client: Client,
    sender: Sender,
    ttl: Duration,
    /// When the holder must have stopped, unless the session is renewed. [`ALREADY_PASSED`] before the first renewal
    /// and after the session has ended.
    stop_by: Mutex<Duration>,
    locked_file: Mutex<LockedFile>,
    /// The published files, with their contents.
    published: Mutex<BTreeMap<PathBuf, Bytes>>,
}

/// Whether the path still leads to the locked file, as far as the holder has noticed.
#[derive(Clone, Copy)]
enum LockedFile {
    InPlace,
    Displaced { stop_by: Duration },
}

/// One call of [`Client::lock`], which may take several attempts.
struct LockCall<'a> {
    path: &'a TreePath,
    options: LockOptions,
    ttl: Duration,
    wait: WaitLimit,
    /// Whether the cluster has put any attempt so far into the queue of waiters.
    has_queued: bool,
}

/// How long a caller waits for a lock that somebody else holds.
#[derive(Clone, Copy)]
enum WaitLimit {
    Unlimited,
    Until(Instant),
}

enum AttemptError {
    /// Somebody has created, removed or replaced the file at the path meanwhile.
    FileChanged,
    Failed(Error),
}

impl LockCall<'_> {
    /// A caller that has begun to wait goes on waiting through any outage of the cluster, up to its limit.
    fn outlasts_outages(&self) -> bool {
        self.has_queued && self.wait.has_time_left()
    }
}

impl WaitLimit {
    fn from_now(wait: Option<Duration>) -> WaitLimit {
        wait.and_then(|wait| Instant::now().checked_add(wait)).map_or(WaitLimit::Unlimited, WaitLimit::Until)
    }

    fn has_time_left(self) -> bool {
        match self {
            WaitLimit::Unlimited => true,
            WaitLimit::Until(until) => Instant::now() < until,
        }
    }
}

impl From<Error> for AttemptError {
    fn from(error: Error) -> AttemptError {
        AttemptError::Failed(error)
    }
}

impl From<Failure> for AttemptError {
    fn from(failure: Failure) -> AttemptError {
        AttemptError::Failed(failure.into())
    }
}

/// Owns the task that renews a session. Dropping it aborts that task, and ends the session.
///
/// A destructor of [`LockSession`] could not end the session in time: the aborted tasks share the `LockSession`, and
/// may let go of it only after [`Client::close`] has returned.
struct Renewer {
    client: Client,
    _renewing: AbortOnDropHandle<()>,
}

impl Drop for Renewer {
    fn drop(&mut self) {
        let proxy = self.client.proxy.clone();
        self.client.release(async move { proxy.close().await });
    }
}

impl Client {
    /// Lock a file, as `flock` on a mount does. The file is created if it is missing. Waiters get the lock in order.
    ///
    /// Watch [`Lock::lost`] while you hold it. If the future is dropped, the request is withdrawn.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// use keelfs_client::{LockOptions, Transaction};
    ///
    /// let lock = client.lock("/job.lock", LockOptions::new()).await?;
    /// // The cluster refuses this write if the lock was lost meanwhile.
    /// let fenced = Transaction::new().if_token("/job.lock", lock.token()).write("/result", "done");
    /// client.commit(&fenced).await?;
    /// lock.unlock().await;
    /// # Ok(()) }) }
    /// ```
    pub async fn lock(&self, path: impl AsRef<Path>, options: LockOptions) -> Result<Lock> {
        TreePath::with(path.as_ref(), "lock", |path| async move {
            match Box::pin(self.lock_path(&path, options)).await {
                Err(error) => Err(self.name_old_nodes(error).await),
                lock => lock,
            }
        })
        .await
    }

    /// Lock the root directory, and wait at most `wait` for it. This creates no file, so it works on full disks. It
    /// blocks no program on a mount, because the kernel does not pass the locks of directories on to the mount.
    #[doc(hidden)]
    pub async fn lock_root(&self, wait: Duration) -> Result<Lock> {
        self.lock("/", LockOptions { is_of_root: true, ..LockOptions::new().wait(wait) }).await
    }

    async fn lock_path(&self, path: &TreePath, options: LockOptions) -> Result<Lock> {
        let ttl = options.ttl.unwrap_or(Duration::from_nanos(SESSION_TTL_NS));
        let is_valid = u64::try_from(ttl.as_nanos()).is_ok_and(|ns| SESSION_LIFETIMES_NS.contains(&ns));
        if !is_valid {
            return Err(Error::new(ErrorKind::InvalidInput, "the ttl of a lock must be from 2 seconds to an hour"));
        }

        let mut call = LockCall { path, options, ttl, wait: WaitLimit::from_now(options.wait), has_queued: false };
        loop {
            let error = match self.attempt_lock(&mut call).await {
                Ok(lock) => return Ok(lock),
                Err(AttemptError::FileChanged) => continue,
                Err(AttemptError::Failed(error)) => error,
            };
            match error.kind() {
                ErrorKind::Unavailable | ErrorKind::Unknown if call.outlasts_outages() => sleep(RETRY_PAUSE).await,
                ErrorKind::LockBusy => {
                    return Err(Error::new(ErrorKind::LockBusy, "somebody else holds it; `keelfs locks` shows who"));
                }
                _ => return Err(error),
            }
        }
    }

    async fn attempt_lock(&self, call: &mut LockCall<'_>) -> Result<Lock, AttemptError> {
        let LockCall { path, options, ttl, .. } = *call;

        // On each early return, dropping the renewer ends the session, and so withdraws the request.
        let session = Arc::new(LockSession::open(self.sibling(), ttl).await?);
        let _renewing = AbortOnDropHandle::new(tokio::spawn(session.clone().keep_renewing()));
        let _renewer = Renewer { client: session.client.clone(), _renewing };
        let set_lifetime = Command::SetLifetime { ns: ttl.as_nanos() as u64 };
        session.submit(set_lifetime, self.deadline()).await.map_err(lock_error)?;

        let ino = if options.is_of_root { Ino::ROOT } else { session.client.find_or_create(path).await? };
        let _in_use = session.client.proxy.keep_open(ino).ok_or(AttemptError::FileChanged)?;
        let generation = session.acquire(ino, call, self.deadline()).await?;

        // The former holder may have removed the file. Then this lock is displaced from the start.
        let file = self.find(path).await?.filter(|file| file.ino == ino).ok_or(AttemptError::FileChanged)?;
        // Renew the session once more, so that the holder begins with its whole time.
        session.submit(Command::KeepAlive { closed: Vec::new() }, self.deadline()).await.map_err(lock_error)?;

        let token = if options.is_shared { shared_token(generation, &file) } else { generation };
        let _watching = AbortOnDropHandle::new(tokio::spawn(session.clone().watch_path(path.clone(), ino)));
        Ok(Lock { session, ino, token, _renewer, _in_use, _watching })
    }

    async fn find_or_create(&self, path: &TreePath) -> Result<Ino, AttemptError> {
        if let Some(file) = self.find(path).await? {
            check_is_file(&file)?;
            return Ok(file.ino);
        }
        let Location { parent, name } = self.locate(path).await?;
        let make = Command::Make { parent, name, node: NewNode::File, mode: 0o666, umask: self.umask };
        let made = async {
            let Attributes { ino, .. } = self.execute(make, Bytes::new()).await?;
            // An expiry that the file has inherited from its directory would remove the file while it is locked.
            if self.seconds_left(ino).await?.is_some() {
                self.run(Command::SetExpiry { ino, expiry: ExpiryChange::Clear }).await?;
            }
            Ok(ino)
        };
        match made.await {
            Ok(ino) => Ok(ino),
            Err(Failure::Refused(Refusal::NameTaken | Refusal::NoSuchInode)) => Err(AttemptError::FileChanged),
            Err(failure) => Err(lock_error(failure).into()),
        }
    }
}

impl LockSession {
    /// The client must not be used for anything else.
    async fn open(client: Client, ttl: Duration) -> Result<LockSession, Failure> {
        let sender = client.sender().await?;
        Ok(LockSession {
            client,
            sender,
            ttl,
            stop_by: Mutex::new(ALREADY_PASSED),
            locked_file: Mutex::new(LockedFile::InPlace),
            published: Mutex::default(),
        })
    }

    /// Any command renews the session, so its success postpones `stop_by`.
    async fn submit(&self, command: Command, until: Instant) -> Result<Reply, Failure> {
        let Sender { session, credentials, .. } = self.sender;
        let sent = since_boot();
        let reply = Box::pin(self.client.proxy.submit_within(session, credentials, command, Bytes::new(), until)).await;

        // A deliberate bug, which the simulation must find: the holder keeps working after the cluster has ended its
        // session.
        let ttl =
            if bugs::is_enabled(Bug::LockOutlastsSession) { Duration::from_nanos(SESSION_TTL_NS) } else { self.ttl };
        let mut stop_by = self.stop_by.lock();
        match reply {
            Ok(_) => *stop_by = stop_by.max(sent + ttl * 5 / 6),
            Err(Failure::Refused(Refusal::SessionEnded)) => *stop_by = ALREADY_PASSED,
            Err(_) => {}
        }
        reply
    }

    async fn keep_renewing(self: Arc<Self>) {
        loop {
            sleep((self.ttl / 6).min(KEEP_ALIVE_INTERVAL)).await;
            for time_limit in RENEWAL_TIMEOUTS.into_iter().cycle() {
                match self.submit(Command::KeepAlive { closed: Vec::new() }, Instant::now() + time_limit).await {
                    Ok(_) => break,
                    Err(Failure::Refused(Refusal::SessionEnded)) => return,
                    Err(_) => sleep(RENEWAL_PAUSE).await,
                }
            }
        }
    }

    /// Check the path regularly until the lock is displaced.
    async fn watch_path(self: Arc<Self>, path: TreePath, ino: Ino) {
        loop {
            sleep(PATH_CHECK_INTERVAL).await;
            match self.client.resolve(&path).await {
                Ok(file) if file.ino == ino => self.publish_again().await,
                Ok(_) | Err(Failure::Refused(Refusal::NoSuchName | Refusal::NotDirectory)) => break,
                // The cluster has not answered, which says nothing about the path.
                Err(_) => {}
            }
        }
        // With at most a sixth of the lifetime left, `Lock::is_lost` is true from now on.
        let stop_by = since_boot() + (self.ttl / 6).min(DISPLACED_TIME_MAX);
        *self.locked_file.lock() = LockedFile::Displaced { stop_by };
    }

    /// A published file may be missing, for example because a restore has replaced the content of its directory. After
    /// a failure, the next check tries again.
    async fn publish_again(&self) {
        let client = &self.client;
        let published = self.published.lock().clone();
        for (path, contents) in published {
            let is_missing = client.metadata(&path).await.is_err_and(|error| error.kind() == ErrorKind::NotFound);
            if is_missing {
                // A file that was created meanwhile must not be replaced.
                let create = Transaction::new().if_version(&path, 0).publish(&path, contents);
                let _ = client.commit_as(self.sender, &create).await;
            }
        }
    }

    /// `deadline` limits only the request, and not the wait. Returns the lock's *generation*: the fencing token of the
    /// latest exclusive lock on the inode.
    async fn acquire(&self, ino: Ino, call: &mut LockCall<'_>, deadline: Instant) -> Result<u64, AttemptError> {
        let mode = if call.options.is_shared { LockMode::Shared } else { LockMode::Exclusive };
        let wait = call.wait.has_time_left();
        let request = Command::Lock { ino, owner: OWNER, range: WHOLE_FILE, mode, pid: std::process::id(), wait };
        match self.submit(request, deadline).await {
            Ok(Reply::Locked { generation }) => Ok(generation),
            Ok(_queued) => {
                call.has_queued = true;
                Ok(self.await_grant_within(ino, call.wait).await.map_err(lock_error)?)
            }
            Err(Failure::Refused(Refusal::NoSuchInode)) => Err(AttemptError::FileChanged),
            Err(failure) => Err(lock_error(failure).into()),
        }
    }

    async fn await_grant_within(&self, ino: Ino, limit: WaitLimit) -> Result<u64, Failure> {
        let WaitLimit::Until(until) = limit else { return self.await_grant(ino).await };
        timeout_at(until.into(), self.await_grant(ino)).await.unwrap_or(Err(Refusal::LockConflict.into()))
    }

    /// Returns the generation of the lock.
    async fn await_grant(&self, ino: Ino) -> Result<u64, Failure> {
        let client = &self.client;
        let mut waiter = client.proxy.lock_waiter(self.sender.session, (ino, OWNER, WHOLE_FILE));
        let status = || ask::lock_status(ino, self.sender.session, OWNER, WHOLE_FILE);
        loop {
            // `peek` is cheap, but may be outdated. So `ask` must confirm any answer that would end the wait.
            if client.peek(status()).await? != LockStatus::Waiting {
                match client.ask(status()).await? {
                    LockStatus::Held { generation } => return Ok(generation),
                    // The cluster has dropped the request, as it does when a session ends.
                    LockStatus::Gone => return Err(Refusal::SessionEnded.into()),
                    LockStatus::Waiting => {}
                }
            }
            // Wake up now and then, so that the next query notices if the cluster cannot be reached.
            let _ = tokio::time::timeout(REACHABILITY_CHECK_INTERVAL, waiter.turn()).await;
        }
    }
}

impl Lock {
    /// The fencing token. That of an exclusive lock is larger than that of every earlier exclusive lock in the cluster.
    /// That of a shared lock is at least that of the last exclusive lock on its path.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// How long the lock is certainly still held, even if the cluster cannot be reached any more.
    pub fn time_left(&self) -> Duration {
        self.deadline().saturating_sub(since_boot())
    }

    /// Resolves when the lock could not be renewed in time, or its path no longer leads to its file. Then stop using it
    /// within [`Lock::time_left`], which is at most a sixth of its ttl.
    pub async fn lost(&self) {
        while !self.is_lost() {
            sleep(CLOCK_PAUSE).await;
        }
    }

    /// Create files, all or none, that are removed in the same step in which the lock ends. They replace files at their
    /// paths, and are created again if they are removed earlier.
    pub async fn publish(&self, files: &[(impl AsRef<Path>, impl AsRef<[u8]>)]) -> Result {
        let LockSession { client, sender, .. } = &*self.session;
        let mut transaction = Transaction::new();
        let mut published = Vec::new();
        for (path, contents) in files {
            TreePath::with(path.as_ref(), "publish", |path| self.check_is_other_file(path)).await?;
            let contents = Bytes::copy_from_slice(contents.as_ref());
            transaction = transaction.publish(path.as_ref(), contents.clone());
            published.push((path.as_ref().into(), contents));
        }

        transaction.validate()?;
        client.commit_as(*sender, &transaction).await?;
        self.session.published.lock().extend(published);
        Ok(())
    }

    /// A published file would replace the locked file, and so displace the lock.
    async fn check_is_other_file(&self, path: TreePath) -> Result {
        match self.session.client.find(&path).await? {
            Some(file) if file.ino == self.ino => {
                Err(Error::new(ErrorKind::InvalidInput, "it is the locked file; use another path"))
            }
            _ => Ok(()),
        }
    }

    /// Release the lock, and remove its published files. Without a majority this gives up after five seconds, and the
    /// lock ends after its ttl.
    pub async fn unlock(self) {
        self.session.client.proxy.close().await;
    }

    #[doc(hidden)]
    pub fn is_lost(&self) -> bool {
        self.time_left() <= self.session.ttl / 6
    }

    /// When the holder must have stopped, as a time since the boot.
    #[doc(hidden)]
    pub fn deadline(&self) -> Duration {
        let of_session = *self.session.stop_by.lock();
        match *self.session.locked_file.lock() {
            LockedFile::InPlace => of_session,
            LockedFile::Displaced { stop_by } => stop_by.min(of_session),
        }
    }

    #[doc(hidden)]
    pub fn is_displaced(&self) -> bool {
        matches!(*self.session.locked_file.lock(), LockedFile::Displaced { .. })
    }

    /// Set a barrier. A program that ran under this lock may have timed out on a change that is still on its way, and
    /// that change must not take effect under the next holder.
    ///
    /// If the cluster does not confirm the barrier in time, abandon the session instead of releasing the lock. The
    /// session then expires, which sets a barrier too.
    #[doc(hidden)]
    pub async fn refuse_late_changes(&self) {
        let reply = self.session.submit(Command::Barrier, Instant::now() + BARRIER_TIME).await;
        if let Err(Failure::NoMajority | Failure::Backlog | Failure::Unknown) = reply {
            self.session.client.proxy.abandon();
        }
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").field("token", &self.token).finish_non_exhaustive()
    }
}

/// The session of a failed attempt is closed, so the attempt leaves no lock, even if the outcome of a command was
/// unknown. `NoMajority` tells the caller that it can safely try again.
fn lock_error(failure: Failure) -> Error {
    match failure {
        Failure::Unknown | Failure::Refused(Refusal::SessionEnded) => Failure::NoMajority.into(),
        failure => failure.into(),
    }
}

/// The token must be at least that of the last exclusive lock on the path. If a new file has replaced the one that was
/// locked, its generation is 0. But tokens and versions both follow the log index, so the new file's version is above
/// the tokens of the replaced file.
fn shared_token(generation: u64, file: &Attributes) -> u64 {
    generation.max(file.version.0)
}
