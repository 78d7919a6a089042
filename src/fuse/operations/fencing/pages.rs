//! Refuses to write back mapped memory that may contain stores of a process that has lost a lock. The pages of a file
//! are fenced in two cases:
//!
//! * A [mapper](crate::fencing::open_files) relies on a lock that was lost with the mount's session.
//! * A mapper runs under `keelfs lock`, which has lost its lock. That command has a session of its own, which may end
//!   while the mount's session lives on. Its guard then kills the mapper, but the kernel would still write back the
//!   mapper's pages.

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

/// Reading `/proc` blocks while a mapper is in `execve`, which in turn waits until its pages are written back. Only
/// this limit ends such a mutual wait, so it is shorter than [`IDENTIFY_TIME`](crate::fencing::losses::IDENTIFY_TIME).
const INSPECTION_TIME: Duration = Duration::from_secs(2);

pub(in crate::operations) enum PagesError {
    /// The session ended before the cluster got the pages. Their mappers may have lost a lock with it, so the next try
    /// must check the pages again.
    SessionEnded,
    Failed(Failure),
}

impl From<Failure> for PagesError {
    fn from(failure: Failure) -> PagesError {
        PagesError::Failed(failure)
    }
}

impl Call {
    /// The kernel does not report `mmap`, so this is called when pages of the file are used.
    pub(in crate::operations) async fn record_openers_as_mappers(&self, ino: Ino) {
        self.record_mappers(ino, None).await;
    }

    pub(in crate::operations) async fn record_caller_and_openers_as_mappers(&self, ino: Ino, handle: u64) {
        self.record_mappers(ino, Some(Mapper { handle, tid: self.tid })).await;
    }

    async fn record_mappers(&self, ino: Ino, reader: Option<Mapper>) {
        for mapper in self.mounted.fencing.open_files().unknown_mappers(ino, reader) {
            let add = move |mounted: &Mounted| {
                mounted.fencing.open_files().add_mapper(ino, mapper, Lineage::of_former_caller(mapper.tid))
            };
            // After a timeout, the reading goes on in the background, and adds the mapper later.
            let _ = self.read_proc(Instant::now() + INSPECTION_TIME, add).await;
        }
    }

    pub(in crate::operations) async fn submit_pages(
        &self,
        ino: Ino,
        command: Command,
        pages: Bytes,
        deadline: Instant,
    ) -> Result<Reply, PagesError> {
        let session = self.proxy().session(deadline).await?;
        self.check_pages_not_fenced(ino, session).await?;

        // A guard's lost lock does not fence a claimed file. Its pages cannot harm another mount, and the other
        // programs of this mount need them.
        let is_claimed = self.mounted.locks.claim_session(ino) == Some(session);
        let mappers = self.mounted.fencing.open_files().mappers(ino);
        let is_fenced_by_guard = move || !is_claimed && mappers.iter().any(Lineage::has_lost_guard);

        // The proxy stops sending the pages once `is_fenced_by_guard` is true.
        let submitted = self.proxy().submit_within(session, self.credentials, command, pages, deadline);
        match Caller::until(is_fenced_by_guard.clone(), submitted).await {
            Err(_) if is_fenced_by_guard() => Err(FENCED.into()),
            Err(Failure::Refused(Refusal::SessionEnded)) => Err(PagesError::SessionEnded),
            outcome => Ok(outcome?),
        }
    }

    pub(in crate::operations) async fn check_pages_not_fenced(
        &self,
        ino: Ino,
        session: SessionId,
    ) -> Result<(), Failure> {
        let open_files = self.mounted.fencing.open_files();
        let lost = self.mounted.fencing.lost_holders(session);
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
