//! Ends the locks of a closed file.
//!
//! The kernel does not always say which locks a close ends. `FUSE_FLUSH` names the owner of fcntl locks, and
//! `FUSE_RELEASE` that of an flock, but neither names the owner of open file description locks. So the last close of a
//! handle ends all locks that the [lock table](crate::locks) has recorded for that handle.
//!
//! A release needs a majority, so it runs in the background until it succeeds.

use super::request::ATTEMPT_TIME;
use crate::mounted::Mounted;
use bytes::Bytes;
use keelfs_fs::{Command, Credentials, Ino, LockOwner, Reply};
use keelfs_proxy::Failure;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

const RELEASE_PAUSE: Duration = Duration::from_secs(1);

impl Mounted {
    /// The `owners` must come from the lock table, which counts one release in progress for each owner that it hands
    /// out.
    pub fn release(self: &Arc<Self>, ino: Ino, owners: Vec<LockOwner>) -> JoinHandle<()> {
        let mounted = self.clone();
        self.runtime.spawn(async move {
            for owner in owners {
                mounted.locks.release_claimed(ino, owner);
                mounted.submit_until_done(Command::ReleaseOwner { ino, owner }).await;
                mounted.locks.release_ended(ino);
            }
            mounted.fencing.remove_former_holders(ino);
        })
    }

    /// Submit a command until the cluster replies. Only for commands that may be executed more than once. `None`: the
    /// inode or the session does not exist any more, and neither do the locks; or this process is stopping.
    pub(super) async fn submit_until_done(&self, command: Command) -> Option<Reply> {
        loop {
            let deadline = Instant::now() + ATTEMPT_TIME;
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
