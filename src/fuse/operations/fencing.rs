//! Refuses the changes of a program that has lost a lock.
//!
//! A lock ends with the mount's session, but its holder keeps running. For example, a program locks `db.lock`, and a
//! partition ends the session. Another machine takes the lock. When the network is back, the mount opens a new session,
//! and the program's next write to `db` must fail.
//!
//! As here, programs often lock one file and change others, so a change of any file may rely on a lock. Therefore,
//! while any program of this mount holds a lock, the mount binds every change to the current session: the cluster
//! refuses the change if that session has ended. The mount then checks whether the caller is a
//! [*holder*](crate::fencing::holders): a process that relies on a lock of the ended session. If so, the change fails.
//! Otherwise it is sent again, bound to the next session. That check reads `/proc`, but only while a lost lock exists.
//!
//! A *handle* is an open file. The *pages* of a file are its mapped memory, which the kernel writes back later, without
//! naming a process. So the mount records the *mappers* of each file: the processes that may store in its pages.
//!
//! What the mount refuses is *fenced*:
//!
//! | fenced | until |
//! |---|---|
//! | the changes of a holder | the holder has unlocked or closed the locked file |
//! | the handles that a holder had open, unless they get a new lock | these handles are closed |
//! | the pages of a file that a holder [has mapped](crate::fencing::open_files), and new locks on that file | the holder has unmapped and closed that file |
//! | the pages of a command that `keelfs lock` kills | the command has ended |
//!
//! `keelfs lock` runs a command under a lock. That lock has a session of its own, which may end while the mount's
//! session lives on. `keelfs lock` then kills the command, and a mount sends no change for a killed caller. But the
//! kernel still writes back the command's pages, so these need a check here.
//!
//! Write-behind causes a second kind of loss: of the changes that were still queued when the session ended. Programs
//! with such [lost changes](crate::fencing::losses) are fenced too, mostly by the proxy.

use super::call::Call;
use crate::abi::errno::{CallKind, of_failure};
use crate::callers::lineage::Lineage;
use crate::fencing::holders::LocalHolder;
use crate::fencing::losses::IDENTIFY_TIME;
use crate::fencing::open_files::Mapper;
use crate::files::alias::is_alias;
use crate::mounted::Mounted;
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{Command, Harm, Ino, Refusal, Reply, SessionId};
use keelfs_proxy::{Caller, Failure, Programs};
use std::time::{Duration, Instant};

/// How long the mount may read `/proc` to identify the mappers of a file. Reading about a process blocks while that
/// process is in `execve`, and `execve` in turn waits until the pages of the process are written back. Only this limit
/// ends such a mutual wait, so it is shorter than the limit for other callers, [`IDENTIFY_TIME`].
const INSPECTION_TIME: Duration = Duration::from_secs(2);
/// How long the kernel may still use a file after it has sent the request `release` for it.
const RELEASE_TIME: Duration = Duration::from_millis(50);
/// The failure of a refused change. Programs get `EIO`.
const FENCED: Failure = Failure::Refused(Refusal::SessionEnded);

/// The open file through which a caller makes a change.
#[derive(Clone, Copy)]
pub(super) struct OpenHandle {
    pub ino: Ino,
    pub handle: u64,
}

/// Why one try to write pages back has failed.
pub(super) enum PagesError {
    /// The pages were not fenced, but the session ended before the cluster got them. Their mappers may have lost a lock
    /// with that session, so the next try must check the pages again.
    CheckOutdated,
    Failed(Failure),
}

impl From<Failure> for PagesError {
    fn from(failure: Failure) -> PagesError {
        PagesError::Failed(failure)
    }
}

/// The session in which a caller may make a change.
#[derive(Clone, Copy)]
pub(super) enum Permit {
    /// No program of this mount holds a lock, so the session does not matter.
    AnySession,
    /// Only this session. If it ends, the caller is checked again, and may get a permit for the next one.
    Session(SessionId),
    /// Only this session, in which the caller's handle has locks. If it ends, the change fails.
    SessionOfLocks(SessionId),
}

impl Permit {
    pub(super) fn session(self) -> Option<SessionId> {
        match self {
            Permit::AnySession => None,
            Permit::Session(session) | Permit::SessionOfLocks(session) => Some(session),
        }
    }
}

impl Call {
    /// Check that the caller may make a change, and return in which session. `through`: the open file that it uses.
    ///
    /// If this mount uses write-behind, the proxy checks whether the caller has lost queued changes. A check here would
    /// be too early, because the loss can still happen while the new change waits in the queue.
    pub(super) async fn may_write(&self, through: Option<OpenHandle>) -> Result<Permit, Failure> {
        let fencing = &self.mounted.fencing;
        self.check_inherited_losses().await?;

        // A handle with locks may make changes only in the session of those locks.
        if let Some(OpenHandle { ino, handle }) = through {
            self.check_kernel_worker(ino, handle).await.or(Err(FENCED))?;
            if let Some(session) = self.session_of_locks(ino, handle).await? {
                // The locks of this handle are valid, but the caller may have lost a lock on another file.
                self.check_caller(session, Some(ino)).await?;
                return Ok(Permit::SessionOfLocks(session));
            }
        }

        // Any other change is bound to the live session if some program of this mount holds a lock, or has lost one.
        let (permit, lost_holders) = if fencing.has_holders() {
            let session = self.proxy().session(self.deadline).await?;
            self.check_caller(session, None).await?;
            (Permit::Session(session), fencing.lost_holders(session))
        } else {
            (Permit::AnySession, Vec::new())
        };

        // A handle that was open when its holder lost a lock stays fenced, even after the unlock.
        if through.is_some_and(|open| fencing.open_files().is_fenced(open.ino, open.handle, &lost_holders)) {
            return Err(self.fail_for_lost_lock());
        }
        Ok(permit)
    }

    /// Fails if this handle has lost its locks. Such a handle must not read either, because others may be writing.
    pub(super) async fn check_may_read(&self, ino: Ino, handle: u64) -> Result<(), Errno> {
        let session = self.session_of_locks(ino, handle).await;
        session.map(drop).map_err(|failure| of_failure(&failure, CallKind::Query))
    }

    /// Submit a change, if the caller [may write](Call::may_write).
    pub(super) async fn submit_unless_fenced(
        &self,
        through: Option<OpenHandle>,
        command: Command,
        body: Bytes,
    ) -> Result<Reply, Failure> {
        loop {
            let permit = self.may_write(through).await?;
            if let Some(open) = through {
                // The close of a changed file is reported to the programs that watch the tree.
                self.handles().note_written(open.ino);
            }
            let Some(session) = permit.session() else {
                return self.proxy().submit(self.credentials, command, body, self.deadline).await;
            };
            let submitted =
                self.proxy().submit_within(session, self.credentials, command.clone(), body.clone(), self.deadline);
            match (submitted.await, permit) {
                (Err(Failure::Refused(Refusal::SessionEnded)), Permit::SessionOfLocks(_)) => {
                    return Err(self.fail_for_lost_lock());
                }
                // `session` has ended, but the change was not made through a handle with locks. If the proxy has
                // noticed the end, start over: `may_write` then checks whether the caller has lost a lock. Otherwise
                // the next try would be bound to `session` again, so the last arm returns the refusal.
                (Err(Failure::Refused(Refusal::SessionEnded)), _) if self.proxy().live_session() != session => {}
                (outcome, _) => return outcome,
            }
        }
    }

    /// The session in which locks were taken through this handle, if any. Fails if that session has ended.
    async fn session_of_locks(&self, ino: Ino, handle: u64) -> Result<Option<SessionId>, Failure> {
        let Some(taken_in) = self.mounted.locks.session(ino, handle) else { return Ok(None) };
        let is_live = self.proxy().session(self.deadline).await? == taken_in;
        if is_live { Ok(Some(taken_in)) } else { Err(self.fail_for_lost_lock()) }
    }

    /// Record that the caller gets an error for a lost lock, and return that error.
    fn fail_for_lost_lock(&self) -> Failure {
        self.note_harm(Harm::LostLock);
        FENCED
    }

    /// Fails if an earlier mount at this path used write-behind, and has lost changes of the caller. If this mount uses
    /// write-behind too, nothing is checked here, because its proxy checks the losses of both mounts.
    async fn check_inherited_losses(&self) -> Result<(), Failure> {
        let Some(losses) = self.mounted.fencing.losses() else { return Ok(()) };
        if self.mounted.writes_behind() {
            return Ok(());
        }
        let has_lost_changes = losses.has_lost(self.tid).await;
        if has_lost_changes { Err(FENCED) } else { Ok(()) }
    }

    /// Fails if the caller is a worker thread of the kernel, as for a loop device, and write-behind has lost changes of
    /// this file since the handle was opened. A worker belongs to no program, so it is fenced by its handle.
    pub(super) async fn check_kernel_worker(&self, ino: Ino, handle: u64) -> Result<(), Errno> {
        let Some(losses) = self.mounted.fencing.losses() else { return Ok(()) };
        let opened = || self.mounted.fencing.open_files().opening(ino, handle).map(|opening| opening.at);
        let is_fenced = losses.fails_worker(self.tid, ino, opened).await;
        if is_fenced { Err(Errno::EIO) } else { Ok(()) }
    }

    /// A call through this handle has failed with `errno`. If the cluster has deleted the open file, record that the
    /// caller has lost changes: whatever it has written to the file is gone. An open file without a name is kept only
    /// by the session in which it was opened, so the cluster deletes such a file when that session ends.
    pub(super) fn note_failed_handle(&self, ino: Ino, handle: u64, errno: Errno) {
        // A deleted inode causes `ESTALE`. But an alias is a file in a snapshot, where the caller had no changes.
        if errno != Errno::ESTALE || is_alias(ino) {
            return;
        }
        let Some(opening) = self.mounted.fencing.open_files().opening(ino, handle) else { return };
        // A file that was opened without a session has the session 0.
        let had_session = opening.session != SessionId(0);
        if had_session && opening.session != self.proxy().live_session() {
            self.note_harm(Harm::LostChanges);
        }
    }

    /// Fails if the caller relies on a lock of a session before `session`. `relocked` is the file that the caller is
    /// changing, if it does so under a lock of `session`. A lost lock on that same file does not count.
    async fn check_caller(&self, session: SessionId, relocked: Option<Ino>) -> Result<(), Failure> {
        // A holder that has unlocked or closed its file no longer relies on the lost lock.
        let mut lost = self.mounted.fencing.lost_holders(session);
        lost.retain(|holder| Some(holder.ino) != relocked && self.mounted.locks.holds(holder.ino, holder.requester));
        if lost.is_empty() {
            return Ok(());
        }

        let tid = self.tid;
        let find = move |mounted: &Mounted| mounted.lost_lock_of(&Lineage::of_thread(tid), &lost, session);
        let deadline = self.deadline.min(Instant::now() + IDENTIFY_TIME);
        // A caller that cannot be identified in time counts as a holder.
        let lost_lock = self.read_proc(deadline, find).await.ok_or(FENCED)?;
        let Some(Ino(number)) = lost_lock else { return Ok(()) };

        let message = format!(
            "process {tid} has lost its lock on inode {number}, so its changes fail until it closes that file; \
             restart the program"
        );
        self.mounted.warnings.warn("fenced", message);
        Err(self.fail_for_lost_lock())
    }

    /// Record the new mappers of this file, with their ancestors from `/proc`. The kernel does not report `mmap`, so
    /// this is called when pages of the file are used. A process counts as a mapper if it has opened the file for
    /// reading and writing. So does `reader`, if there is one: the thread that now reads pages through such a handle.
    pub(super) async fn identify_mappers(&self, ino: Ino, reader: Option<Mapper>) {
        for mapper in self.mounted.fencing.open_files().unknown_mappers(ino, reader) {
            let add = move |mounted: &Mounted| {
                mounted.fencing.open_files().add_mapper(ino, mapper, Lineage::of_former_caller(mapper.tid))
            };
            // After a timeout, the reading goes on in the background, and adds the mapper later.
            self.read_proc(Instant::now() + INSPECTION_TIME, add).await;
        }
    }

    /// Submit pages of a file, unless they may contain stores of a process that has lost a lock.
    pub(super) async fn submit_pages(
        &self,
        ino: Ino,
        command: Command,
        pages: Bytes,
        deadline: Instant,
    ) -> Result<Reply, PagesError> {
        let session = self.proxy().session(deadline).await?;
        self.check_pages(ino, session).await?;

        // The pages of a command that `keelfs lock` kills are refused, with one exception. The programs that use a
        // database such as SQLite share a mapped index file, which their mount *claims*: it locks the file against all
        // other mounts. So these pages cannot harm another mount, and the other programs of this mount need them.
        let is_claimed = self.mounted.locks.claim_session(ino) == Some(session);
        let mappers = self.mounted.fencing.open_files().mappers(ino);
        // The *guard* of a mapper is the process of `keelfs lock` under which it runs. It is *lost* with its lock.
        let has_lost_guard = move || !is_claimed && mappers.iter().any(Lineage::has_lost_guard);

        // The proxy calls `has_lost_guard` before it sends the pages, and stops sending them once that is true.
        let submitted = self.proxy().submit_within(session, self.credentials, command, pages, deadline);
        match Caller::until(has_lost_guard.clone(), submitted).await {
            Err(_) if has_lost_guard() => Err(FENCED.into()),
            Err(Failure::Refused(Refusal::SessionEnded)) => Err(PagesError::CheckOutdated),
            outcome => Ok(outcome?),
        }
    }

    /// Fails if a process that has mapped this file has lost a lock of an earlier session.
    pub(super) async fn check_pages(&self, ino: Ino, session: SessionId) -> Result<(), Failure> {
        let open_files = self.mounted.fencing.open_files();
        let lost = self.mounted.fencing.lost_holders(session);
        // Mark the files that these holders have mapped, and then see whether this file is marked.
        for holder in &lost {
            open_files.fence_pages(holder);
        }
        if open_files.has_fenced_pages(ino) {
            return Err(FENCED);
        }
        if lost.is_empty() {
            return Ok(());
        }

        // A mapper may also have inherited a lost lock, which only `/proc` shows.
        let mappers = open_files.mappers(ino);
        let relies_on_lost_lock = move |mounted: &Mounted| {
            mappers.iter().any(|mapper| mounted.lost_lock_of(mapper, &lost, session).is_some())
        };
        // If that takes too long, the pages count as fenced.
        let is_fenced = self.read_proc(Instant::now() + INSPECTION_TIME, relies_on_lost_lock).await.unwrap_or(true);
        if is_fenced { Err(FENCED) } else { Ok(()) }
    }

    /// Run something that reads `/proc` on a thread that may block. `None`: it has not ended in time.
    async fn read_proc<T: Send + 'static>(
        &self,
        deadline: Instant,
        look: impl FnOnce(&Mounted) -> T + Send + 'static,
    ) -> Option<T> {
        let mounted = self.mounted.clone();
        let looking = self.mounted.runtime.spawn_blocking(move || look(&mounted));
        tokio::time::timeout_at(deadline.into(), looking).await.ok()?.ok()
    }
}

impl Mounted {
    /// The file of a lost lock on which this process relies: it is among the `lost` holders, or has inherited the lock
    /// from one of them. `live`: the current session. Blocks while it reads `/proc`.
    fn lost_lock_of(&self, process: &Lineage, lost: &[LocalHolder], live: SessionId) -> Option<Ino> {
        let has_inherited = |holder| self.fencing.has_inherited_lock(process, holder, live, self.kernel.refresher());
        let found = lost.iter().find(|holder| holder.includes(process) || has_inherited(holder));
        found.map(|holder| holder.ino)
    }

    /// The kernel has released a handle. Remove the record of the handle, and those of the holders whose locks on this
    /// file have ended.
    pub fn remove_open_file(&self, ino: Ino, handle: u64) {
        self.fencing.remove_former_holders(ino);
        let has_failed_write_back = self.fencing.open_files().released(ino, handle);
        if has_failed_write_back {
            // The kernel keeps the error of a failed write-back with the inode, and would report it to the next program
            // that uses the file. So ask the kernel to forget the inode. Wait first, because the kernel does not forget
            // an inode that it still uses.
            let notifier = self.kernel.notifier().clone();
            self.runtime.spawn_blocking(move || {
                std::thread::sleep(RELEASE_TIME);
                notifier.prune(&[ino]);
            });
        }
    }
}
