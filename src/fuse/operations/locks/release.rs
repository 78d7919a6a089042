//! Ends the locks of a closed file.
//!
//! A close must end locks, but the kernel does not always say which. At each close of a descriptor, `FUSE_FLUSH` names
//! the owner whose fcntl locks end. At the last close of a handle, `FUSE_RELEASE` names the owner of an flock. Neither
//! names the owner of open file description locks. So the last close of a handle ends all locks that the
//! [lock table](crate::locks) has recorded for that handle.
//!
//! A *release* is the mount's work of ending an owner's locks in the cluster. That needs a majority, so the reply to a
//! close does not wait for it. The release continues in the background until it succeeds, and a new lock request on the
//! same inode waits for it. So a program that locks right after a close does not conflict with the closed file's lock.

use super::request::ATTEMPT_TIME;
use crate::mounted::Mounted;
use bytes::Bytes;
use keelfs_fs::{Command, Credentials, Ino, LockOwner, Reply};
use keelfs_proxy::Failure;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The pause before a failed release is sent again.
const RELEASE_PAUSE: Duration = Duration::from_secs(1);

impl Mounted {
    /// Release all locks of these owners on the inode, in the background and with retries until it succeeds.
    ///
    /// The `owners` must come from the lock table, which counts one release in progress for each owner that it hands
    /// out. This function reports the end of each of those releases to the table.
    pub fn release(self: &Arc<Self>, ino: Ino, owners: Vec<LockOwner>) -> JoinHandle<()> {
        let mounted = self.clone();
        self.runtime.spawn(async move {
            for owner in owners {
                // On the index file of SQLite or LMDB, the locks of programs are kept in this mount, and not in the
                // cluster (`super::claims`). End those locks first.
                mounted.locks.release_claimed(ino, owner);
                mounted.submit_until_done(Command::ReleaseOwner { ino, owner }).await;
                mounted.locks.release_ended(ino);
            }
            // The mount records which processes rely on each lock, to refuse their changes if the lock is lost. The
            // records of the released locks can go now.
            mounted.fencing.remove_former_holders(ino);
        })
    }

    /// Submit a command until the cluster replies. Only for commands that may be executed more than once. `None`: the
    /// inode or the session does not exist any more, and neither do the locks; or this process is stopping.
    pub(super) async fn submit_until_done(&self, command: Command) -> Option<Reply> {
        loop {
            let deadline = Instant::now() + ATTEMPT_TIME;
            // The mount sends the command for itself, so there are no credentials of a caller. The body is empty.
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
