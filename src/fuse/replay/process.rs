//! The mount's side of the [replay process](super): it starts the process, sends it calls, and stops it.
//!
//! The replay process is a child that repeats the changes of other mounts as system calls on this mount, so that the
//! kernel raises inotify events. The mount sends it each call as a line of JSON, and gets a line with the result.

use super::calls::Syscall;
use crate::mounted::Mounted;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use std::io::{Error, Result};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

/// How long one system call may take. The FUSE requests that the call causes may have to wait for an election.
const CALL_TIME: Duration = Duration::from_secs(20);

/// The result of a system call of the replay process.
pub enum CallResult {
    Succeeded,
    /// The call has failed with this error number.
    Failed(i32),
}

/// A running replay process. It ends when its input is closed, and so also when the mount's process is killed.
pub struct ReplayProcess {
    mounted: Arc<Mounted>,
    child: Child,
    /// The standard input and output of the process.
    calls: BufReader<UnixStream>,
}

impl ReplayProcess {
    pub fn start(mounted: Arc<Mounted>, mount_point: &Path) -> Result<ReplayProcess> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let calls = BufReader::new(UnixStream::from_std(ours)?);

        // Run this same program. `/proc/self/exe` stays valid when an upgrade replaces the program's file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("keelfs").arg("replay").arg(mount_point).current_dir("/").stderr(Stdio::null());
        let child = command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs)).spawn()?;

        // The mount recognizes the requests of the process by its id.
        mounted.replay.register_process(child.id());
        Ok(ReplayProcess { mounted, child, calls })
    }

    /// Have the process execute a call. Fails if the process has ended, or hangs.
    pub async fn execute(&mut self, call: &Syscall) -> Result<CallResult> {
        let order = serde_json::to_string(call)? + "\n";
        self.calls.write_all(order.as_bytes()).await?;

        let mut line = String::new();
        let answered = timeout(CALL_TIME, self.calls.read_line(&mut line)).await;
        answered.map_err(|_| Error::other("it does not answer"))??;
        self.release_held_replies();

        match line.trim().parse() {
            Ok(0) => Ok(CallResult::Succeeded),
            Ok(errno) => Ok(CallResult::Failed(errno)),
            // If the process has ended, the line is empty.
            Err(_) => Err(Error::other("it has ended")),
        }
    }

    /// Release the replies that had to wait until the last call has returned.
    ///
    /// A call that sets a file's times causes a `setattr` request, whose reply includes the file's size. That reply is
    /// *unconditional*: the kernel applies it even if it has applied a newer reply since. A file that has grown
    /// meanwhile would get its old size back. So the mount holds back all replies with a larger size until the call has
    /// returned, which shows that the kernel has applied the `setattr` reply.
    fn release_held_replies(&self) {
        if let Some(ino) = self.mounted.replay.take_setattr_inode() {
            self.mounted.kernel.inodes().with(ino, |inode| inode.end_unconditional(self.child.id()));
        }
    }

    pub async fn stop(self) {
        let ReplayProcess { mounted, child, .. } = self;
        let _ = tokio::task::spawn_blocking(move || kill_and_reap(&mounted, child)).await;
    }
}

/// The mount must recognize the id of the process until the process can send no more requests, but not after another
/// process could have got that id. So the id is cleared after the exit, and before the process is reaped.
fn kill_and_reap(mounted: &Mounted, mut child: Child) {
    let _ = child.kill();
    let pid = Pid::from_child(&child);
    // With `NOWAIT`, this waits for the exit without reaping the process.
    let _ = rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT));
    mounted.replay.unregister_process();
    let _ = child.wait();
}
