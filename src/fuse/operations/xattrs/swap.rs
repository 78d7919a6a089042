//! The virtual attributes that change files only under a condition: compare-and-swap, and transactions.
//!
//! A swap has *lost* if the file has another version than expected, and then fails with `EBUSY`. A content that is too
//! large for one attribute is passed in [parts](crate::files::staged). If it is also too large for one log entry, the
//! mount uploads it in pieces, and then swaps them in at once.

use crate::abi::errno::{CallKind, of_failure, of_refusal};
use crate::files::staged::ContentKey;
use crate::operations::call::{Call, Through};
use crate::operations::fencing::Permit;
use fuser::Errno;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::syntax::StagedCas;
use keelfs_fs::{Command, FileKind, Ino, LogIndex, Reply, Transaction};
use keelfs_proxy::{InUse, Sender, ask};
use std::time::Instant;

impl Call {
    /// Refuse the swap of a running program, and a swap that has already lost, which saves the upload and an entry.
    ///
    /// Versions only rise, so a version above the expected one proves the loss. A lower version proves nothing: a write
    /// that write-behind has queued gets its version only in the cluster.
    pub(super) async fn check_swap(&self, ino: Ino, expected: LogIndex) -> Result<(), Errno> {
        // The version 0 means "only if the file does not exist", and the state machine refuses it with `EEXIST`. The
        // check below would give `EBUSY`, and so invite a retry.
        if expected == LogIndex(0) {
            return Ok(());
        }
        let found = self.ask_for_change(ask::attributes(ino)).await?;
        // The kernel protects a running program only against an open for writing, and a swap needs no such open.
        if self.handles().is_running(ino) && !self.is_script(ino).await? {
            return Err(Errno::ETXTBSY);
        }
        // Anything but a regular file with a name is left to the state machine, which refuses it with another error.
        let is_named_file = found.kind == FileKind::File && found.nlink > 0;
        if is_named_file && found.version > expected { Err(Errno::EBUSY) } else { Ok(()) }
    }

    /// A script may be swapped: the kernel executes it only for a moment, to find its interpreter.
    async fn is_script(&self, ino: Ino) -> Result<bool, Errno> {
        let start = self.proxy().read(self.cluster_ino(ino), 0, 2, self.deadline).await;
        Ok(start.map_err(|failure| of_failure(&failure, CallKind::Change))? == "#!")
    }

    pub(super) fn content_key(&self, ino: Ino, id: &[u8]) -> ContentKey {
        ContentKey { ino, uid: self.credentials.uid, id: id.into() }
    }

    pub(super) async fn swap_staged(&self, ino: Ino, cas: StagedCas<'_>) -> Result<(), Errno> {
        let StagedCas { id, length, expected, expiry } = cas;
        let (content, _memory_permit) = self.mounted.files.staged().take(&self.content_key(ino, id), length)?;
        self.check_swap(ino, expected).await?;
        if content.len() <= BODY_BYTES_MAX {
            let replace = Command::Replace { ino, expected, expiry, length: content.len() as u32 };
            return self.submit_with(replace, content).await.map(drop);
        }

        let sender = self.sender().await?;
        let staged = self.proxy().stage_content(sender, &content).await;
        let staged = staged.map_err(|failure| of_failure(&failure, CallKind::Change))?;
        // The upload may have taken seconds, so check again.
        self.check_swap(ino, expected).await?;
        let pieces = staged.iter().map(InUse::ino).collect();
        match self.submit(Command::ReplaceStaged { ino, expected, expiry, pieces }).await {
            // The session has ended since the upload, and the cluster has deleted its pieces. Report that as a lost
            // swap, which the program can repeat.
            Err(Errno::EINVAL) if self.proxy().live_session() != sender.session => Err(Errno::EBUSY),
            swapped => swapped.map(drop),
        }
    }

    /// For a change that takes several commands, all in one session. Fails if the caller is fenced.
    async fn sender(&self) -> Result<Sender, Errno> {
        let failed = |failure| of_failure(&failure, CallKind::Change);
        let session = match self.permit_change(Through::NoHandle).await.map_err(failed)? {
            Permit::LiveSession(session) | Permit::SessionOfLocks(session) => session,
            Permit::AnySession => self.proxy().session(self.deadline).await.map_err(failed)?,
        };
        let timeout = self.deadline.saturating_duration_since(Instant::now());
        Ok(Sender { session, credentials: self.credentials, timeout })
    }

    /// `user.keelfs.txn`. A failed check is `EBUSY`, as with `cas`.
    pub(super) async fn transact(&self, directory: Ino, transaction: Transaction) -> Result<(), Errno> {
        self.check_entries_change(directory, &transaction.steps).await?;
        // The kernel sees only a `setxattr`, and will not update the names that it has cached in the directory.
        self.wait_until_no_name_is_cached(directory).await;
        let failed = |failure| of_failure(&failure, CallKind::Change);
        let sender = self.sender().await?;
        let checks = transaction.checks.len();
        // A transaction from this attribute has no writes, and so no contents.
        match self.proxy().transact(sender, transaction, Vec::new()).await.map_err(failed)? {
            // `position` counts the checks first, and then the steps.
            Reply::Aborted { position, .. } if (position as usize) < checks => Err(Errno::EBUSY),
            Reply::Aborted { why, .. } => Err(of_refusal(&why)),
            _ => Ok(()),
        }
    }
}
