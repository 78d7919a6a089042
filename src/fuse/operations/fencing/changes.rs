//! Checks each change against the lost locks, and binds the change to a session.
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
use super::inspection::Unfinished;
use crate::abi::errno::{CallKind, of_failure};
use crate::callers::lineage::Lineage;
use crate::fencing::holders::LocalHolder;
use crate::fencing::losses::IDENTIFY_TIME;
use crate::mounted::Mounted;
use crate::operations::call::{Call, Through};
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{Command, Ino, Refusal, Reply, SessionId};
use keelfs_proxy::Failure;
use std::time::Instant;

/// The session in which a caller may make a change.
#[derive(Clone, Copy)]
pub(in crate::operations) enum Permit {
    /// No program of this mount holds a lock or has lost one.
    AnySession,
    /// Only this session. If it ends, the caller is checked again, and may get a permit for the next one.
    LiveSession(SessionId),
    /// Only this session, in which the caller's handle has locks. If it ends, the change fails.
    SessionOfLocks(SessionId),
}

impl Call {
    pub(in crate::operations) async fn submit_unless_fenced(
        &self,
        through: Through,
        command: Command,
        body: Bytes,
    ) -> Result<Reply, Failure> {
        loop {
            let permit = self.permit_change(through).await?;
            if let Through::Handle { ino, .. } = through {
                self.handles().note_written(ino);
            }
            let session = match permit {
                Permit::AnySession => return self.proxy().submit(self.credentials, command, body, self.deadline).await,
                Permit::LiveSession(session) | Permit::SessionOfLocks(session) => session,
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

    pub(in crate::operations) async fn permit_change(&self, through: Through) -> Result<Permit, Failure> {
        self.check_inherited_losses().await?;

        if let Through::Handle { ino, handle } = through {
            self.check_kernel_worker(ino, handle).await.or(Err(FENCED))?;
            if let Some(session) = self.session_of_locks(ino, handle).await? {
                return self.permit_under_lock(ino, session).await;
            }
        }
        self.permit_without_lock(through).await
    }

    /// The handle has locks on the file `ino` in the live `session`. The caller may still have lost a lock on another
    /// file.
    async fn permit_under_lock(&self, ino: Ino, session: SessionId) -> Result<Permit, Failure> {
        let mut lost_elsewhere = self.mounted.fencing.lost_holders(session);
        lost_elsewhere.retain(|holder| holder.ino != ino);
        self.check_no_lost_lock(lost_elsewhere, session).await?;
        Ok(Permit::SessionOfLocks(session))
    }

    async fn permit_without_lock(&self, through: Through) -> Result<Permit, Failure> {
        let fencing = &self.mounted.fencing;
        if !fencing.has_holders() {
            self.check_handle_not_fenced(through, &[])?;
            return Ok(Permit::AnySession);
        }
        let session = self.proxy().session(self.deadline).await?;
        self.check_no_lost_lock(fencing.lost_holders(session), session).await?;
        self.check_handle_not_fenced(through, &fencing.lost_holders(session))?;
        Ok(Permit::LiveSession(session))
    }

    /// A handle stays fenced even after the unlock, when its holder is no longer among the `lost` ones.
    fn check_handle_not_fenced(&self, through: Through, lost: &[LocalHolder]) -> Result<(), Failure> {
        let Through::Handle { ino, handle } = through else { return Ok(()) };
        let is_fenced = self.mounted.fencing.open_files().is_fenced(ino, handle, lost);
        if is_fenced { Err(self.fail_for_lost_lock()) } else { Ok(()) }
    }

    /// A handle that has lost its locks must not read either, because others may be writing.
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

    /// `session` is the live one.
    async fn check_no_lost_lock(&self, mut lost: Vec<LocalHolder>, session: SessionId) -> Result<(), Failure> {
        // A holder that has unlocked or closed its file no longer relies on the lost lock.
        lost.retain(|holder| self.mounted.locks.holds(holder.ino, holder.requester));
        if lost.is_empty() {
            return Ok(());
        }

        let tid = self.tid;
        let find = move |mounted: &Mounted| mounted.lost_lock_of(&Lineage::of_thread(tid), &lost, session);
        let deadline = self.deadline.min(Instant::now() + IDENTIFY_TIME);
        // A caller that cannot be identified in time is fenced.
        let lost_lock = self.read_proc(deadline, find).await.map_err(|Unfinished| FENCED)?;
        let Some(Ino(number)) = lost_lock else { return Ok(()) };

        let message = format!(
            "process {tid} has lost its lock on inode {number}, so its changes fail until it closes that file; \
             restart the program"
        );
        self.mounted.warnings.warn("fenced", message);
        Err(self.fail_for_lost_lock())
    }
}
