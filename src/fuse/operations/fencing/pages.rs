//! Refuses to write back mapped memory that may contain stores of a process that has lost a lock.
//!
//! A process that has lost a lock must change nothing, because another machine may hold the lock by now. But a store to
//! mapped memory, the *pages* of a file, does not reach the mount. The kernel writes the pages back some time later,
//! without naming a process. So the mount records the *mappers* of each file: the processes that may store in its
//! pages. The pages are *fenced*, which means that their write-back fails, in two cases:
//!
//! * A mapper relies on a lock that was lost with the mount's session.
//! * A mapper runs under `keelfs lock`, which has lost its lock. That command has a session of its own, which may end
//!   while the mount's session lives on. Its helper process, the *guard*, then kills the mapper, but the kernel would
//!   still write back the mapper's pages.

use super::failure::FENCED;
use super::inspection::Unfinished;
use crate::callers::lineage::Lineage;
use crate::fencing::open_files::Mapper;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use bytes::Bytes;
use keelfs_fs::{Command, Ino, Refusal, Reply, SessionId};
use keelfs_proxy::{Caller, Failure};
use std::time::{Duration, Instant};

/// How long the mount may read `/proc` to identify the mappers of a file. Reading about a process blocks while that
/// process is in `execve`, and `execve` in turn waits until the pages of the process are written back. Only this limit
/// ends such a mutual wait, so it is shorter than the limit for other callers,
/// [`IDENTIFY_TIME`](crate::fencing::losses::IDENTIFY_TIME).
const INSPECTION_TIME: Duration = Duration::from_secs(2);

/// Why one try to write pages back has failed.
pub(in crate::operations) enum PagesError {
    /// The pages were not fenced, but the session ended before the cluster got them. Their mappers may have lost a lock
    /// with that session, so the next try must check the pages again.
    SessionEnded,
    Failed(Failure),
}

impl From<Failure> for PagesError {
    fn from(failure: Failure) -> PagesError {
        PagesError::Failed(failure)
    }
}

impl Call {
    /// Record the processes that have opened this file for reading and writing as its mappers. The kernel does not
    /// report `mmap`, so this is called when pages of the file are used.
    pub(in crate::operations) async fn record_openers_as_mappers(&self, ino: Ino) {
        self.record_mappers(ino, None).await;
    }

    /// As [`Call::record_openers_as_mappers`]. The caller, which now uses pages through `handle`, counts as a mapper
    /// too if that handle is open for reading and writing.
    pub(in crate::operations) async fn record_caller_and_openers_as_mappers(&self, ino: Ino, handle: u64) {
        self.record_mappers(ino, Some(Mapper { handle, tid: self.tid })).await;
    }

    /// Record each mapper that is new, with its ancestors from `/proc`.
    async fn record_mappers(&self, ino: Ino, reader: Option<Mapper>) {
        for mapper in self.mounted.fencing.open_files().unknown_mappers(ino, reader) {
            // A `Lineage` is a process with its ancestors. The mapper may have ended since its request, and then gets
            // `Lineage::Ended`, which relies on no lock.
            let add = move |mounted: &Mounted| {
                mounted.fencing.open_files().add_mapper(ino, mapper, Lineage::of_former_caller(mapper.tid))
            };
            // After a timeout, the reading goes on in the background, and adds the mapper later.
            let _ = self.read_proc(Instant::now() + INSPECTION_TIME, add).await;
        }
    }

    /// Submit pages of a file, unless they may contain stores of a process that has lost a lock.
    pub(in crate::operations) async fn submit_pages(
        &self,
        ino: Ino,
        command: Command,
        pages: Bytes,
        deadline: Instant,
    ) -> Result<Reply, PagesError> {
        let session = self.proxy().session(deadline).await?;
        self.check_pages_not_fenced(ino, session).await?;

        // A guard's lost lock does not fence a file that this mount has *claimed*: locked against all other mounts.
        // Such a file is the shared index of a database such as SQLite. Its pages cannot harm another mount, and the
        // other programs of this mount need them.
        let is_claimed = self.mounted.locks.claim_session(ino) == Some(session);
        let mappers = self.mounted.fencing.open_files().mappers(ino);
        let is_fenced_by_guard = move || !is_claimed && mappers.iter().any(Lineage::has_lost_guard);

        // The proxy calls `is_fenced_by_guard` before it sends the pages, and stops sending them once that is true.
        let submitted = self.proxy().submit_within(session, self.credentials, command, pages, deadline);
        match Caller::until(is_fenced_by_guard.clone(), submitted).await {
            Err(_) if is_fenced_by_guard() => Err(FENCED.into()),
            Err(Failure::Refused(Refusal::SessionEnded)) => Err(PagesError::SessionEnded),
            outcome => Ok(outcome?),
        }
    }

    /// Fails if a process that has mapped this file has lost a lock of an earlier session.
    pub(in crate::operations) async fn check_pages_not_fenced(
        &self,
        ino: Ino,
        session: SessionId,
    ) -> Result<(), Failure> {
        let open_files = self.mounted.fencing.open_files();
        let lost = self.mounted.fencing.lost_holders(session);
        // Mark the open files that the holders of lost locks have mapped. A mark remains after its holder has unlocked,
        // because the holder's stores may still be in the pages.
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
        match self.read_proc(Instant::now() + INSPECTION_TIME, relies_on_lost_lock).await {
            Ok(false) => Ok(()),
            Ok(true) | Err(Unfinished) => Err(FENCED),
        }
    }
}
