//! Keeps the database library LMDB from trusting an index that another mount has set up.
//!
//! The [*index*](crate::locks::indexes) is a file, such as `lock.mdb`, that LMDB's processes share as mapped memory.
//! Mappings are not coherent between mounts. So while programs of a mount hold locks on an index, the mount holds a
//! lock of its own, the *claim*, which excludes the programs of all other mounts. For LMDB, that is not enough:
//!
//! 1. A program tries an exclusive lock on the first byte of the index. That fails: another mount has the claim.
//! 2. The program concludes that another process has set up the index, and waits for a shared lock.
//! 3. The other mount's machine fails, before the mapped index is written back.
//! 4. The program gets the shared lock, and trusts an outdated index.
//!
//! So the mount remembers the failure of step 1 (a *conflict*), and refuses the shared lock of step 2 instead of
//! letting the program wait.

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
                // Other programs use such names too, but LMDB begins with this request. So only from now on does the
                // file count as an index, whose locks need a claim.
                locks.indexes().recognize(ino);
                let acquired = self.acquire(request, signal).await;
                // If the lock's holder were a program of this mount, this mount would have the claim. So a failure
                // without the claim counts as a conflict with another mount.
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
