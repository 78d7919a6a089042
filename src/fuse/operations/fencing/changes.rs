//! Checks each change against the lost locks, and binds the change to a session.
//!
//! A lock ends with the mount's session, as after a partition, but its *holder* keeps running. The lock is then *lost*,
//! and another machine may take it. So the holder is [*fenced*](super): its changes fail. The mount goes on in a new
//! session. The session that is open now is the *live* one.
//!
//! Programs often lock one file and change others, such as `db.lock` and `db`. So a change of any file may rely on a
//! lock, and the session of that lock may end while the change is on its way. Therefore, while any program of this
//! mount holds a lock, a change takes these steps:
//!
//! 1. If the caller relies on a lost lock, the change fails. This check reads `/proc`, but only while a lost lock
//!    exists.
//! 2. The mount sends the change, bound to the live session. The cluster refuses it if that session has ended.
//! 3. After such a refusal, the mount starts over. The locks of that session are now lost, so step 1 stops their
//!    holders. The change of any other caller is sent again, bound to the next session.

use super::failure::FENCED;
use crate::abi::errno::{CallKind, of_failure};
use crate::callers::lineage::Lineage;
use crate::fencing::losses::IDENTIFY_TIME;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{Command, Ino, Refusal, Reply, SessionId};
use keelfs_proxy::Failure;
use std::time::Instant;

/// The open file through which a caller makes a change.
#[derive(Clone, Copy)]
pub(in crate::operations) struct OpenHandle {
    pub ino: Ino,
    pub handle: u64,
}

/// The session in which a caller may make a change.
#[derive(Clone, Copy)]
pub(in crate::operations) enum Permit {
    /// No program of this mount holds a lock, so the session does not matter.
    AnySession,
    /// Only this session. If it ends, the caller is checked again, and may get a permit for the next one.
    Session(SessionId),
    /// Only this session, in which the caller's handle has locks. If it ends, the change fails.
    SessionOfLocks(SessionId),
}

impl Permit {
    pub(in crate::operations) fn session(self) -> Option<SessionId> {
        match self {
            Permit::AnySession => None,
            Permit::Session(session) | Permit::SessionOfLocks(session) => Some(session),
        }
    }
}

impl Call {
    /// Submit a change, if the caller [may write](Call::may_write).
    pub(in crate::operations) async fn submit_unless_fenced(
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
            let outcome = submitted.await;
            let has_session_ended = matches!(outcome, Err(Failure::Refused(Refusal::SessionEnded)));
            if !has_session_ended {
                return outcome;
            }

            if matches!(permit, Permit::SessionOfLocks(_)) {
                return Err(self.fail_for_lost_lock());
            }
            // Start over only if the proxy has noticed the end. Otherwise the change would be bound to `session` again.
            if self.proxy().live_session() == session {
                return outcome;
            }
        }
    }

    /// Check that the caller may make a change, and return in which session. `through`: the open file that it uses.
    ///
    /// A caller is also fenced if write-behind has lost its queued changes. This function checks the losses that the
    /// mount has *inherited* from an earlier mount at the same path. If this mount uses write-behind itself, the proxy
    /// checks all losses instead, because a loss can still happen while the new change waits in the queue.
    pub(in crate::operations) async fn may_write(&self, through: Option<OpenHandle>) -> Result<Permit, Failure> {
        let fencing = &self.mounted.fencing;
        self.check_inherited_losses().await?;

        if let Some(OpenHandle { ino, handle }) = through {
            // A thread of the kernel, as for a loop device, belongs to no program. It is fenced by its handle instead,
            // if write-behind has lost changes of the file since the handle was opened.
            self.check_kernel_worker(ino, handle).await.or(Err(FENCED))?;
            // A handle with locks may make changes only in the session of those locks.
            if let Some(session) = self.session_of_locks(ino, handle).await? {
                // The locks of this handle are valid, but the caller may have lost a lock on another file.
                self.check_no_lost_lock(session, Some(ino)).await?;
                return Ok(Permit::SessionOfLocks(session));
            }
        }

        // Any other change is bound to the live session if some program of this mount holds a lock, or has lost one.
        let (permit, lost_holders) = if fencing.has_holders() {
            let session = self.proxy().session(self.deadline).await?;
            self.check_no_lost_lock(session, None).await?;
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
    pub(in crate::operations) async fn check_may_read(&self, ino: Ino, handle: u64) -> Result<(), Errno> {
        let session = self.session_of_locks(ino, handle).await;
        session.map(drop).map_err(|failure| of_failure(&failure, CallKind::Query))
    }

    /// The session in which locks were taken through this handle, if any. Fails if that session has ended.
    async fn session_of_locks(&self, ino: Ino, handle: u64) -> Result<Option<SessionId>, Failure> {
        let Some(taken_in) = self.mounted.locks.session(ino, handle) else { return Ok(None) };
        let is_live = self.proxy().session(self.deadline).await? == taken_in;
        if is_live { Ok(Some(taken_in)) } else { Err(self.fail_for_lost_lock()) }
    }

    /// Fails if the caller relies on a lock of a session before `session`. `relocked` is the file that the caller is
    /// changing, if it does so under a lock of `session`. A lost lock on that same file does not count.
    async fn check_no_lost_lock(&self, session: SessionId, relocked: Option<Ino>) -> Result<(), Failure> {
        // A holder that has unlocked or closed its file no longer relies on the lost lock.
        let mut lost = self.mounted.fencing.lost_holders(session);
        lost.retain(|holder| Some(holder.ino) != relocked && self.mounted.locks.holds(holder.ino, holder.requester));
        if lost.is_empty() {
            return Ok(());
        }

        let tid = self.tid;
        let find = move |mounted: &Mounted| mounted.lost_lock_of(&Lineage::of_thread(tid), &lost, session);
        let deadline = self.deadline.min(Instant::now() + IDENTIFY_TIME);
        // A caller that cannot be identified in time is fenced.
        let lost_lock = self.read_proc(deadline, find).await.ok_or(FENCED)?;
        let Some(Ino(number)) = lost_lock else { return Ok(()) };

        let message = format!(
            "process {tid} has lost its lock on inode {number}, so its changes fail until it closes that file; \
             restart the program"
        );
        self.mounted.warnings.warn("fenced", message);
        Err(self.fail_for_lost_lock())
    }
}
