//! Keeps LMDB from trusting an index that another mount has set up. [`indexes`](crate::locks::indexes) explains the
//! danger.

use super::request::LockRequest;
use crate::abi::waiting::Signal;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::LockMode;
use std::time::Instant;

impl Call {
    /// Get a lock on the first byte of a file whose name suggests LMDB's index.
    pub(super) async fn acquire_for_lmdb(&self, request: LockRequest, signal: &Signal) -> Result<(), Errno> {
        let locks = &self.mounted.locks;
        let ino = request.ino;
        let had_conflict = locks.indexes().take_lmdb_conflict(ino, request.handle);
        match (request.mode, request.wait) {
            (LockMode::Exclusive, false) => {
                // Other programs use such names too, but LMDB begins with this request.
                locks.indexes().recognize(ino);
                let acquired = self.acquire(request, signal).await;
                // If the holder were a program of this mount, this mount would have the claim.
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
}
