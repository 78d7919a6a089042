//! The mount's side of the [replay process](super): it starts the process, sends it calls, and stops it.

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

/// The FUSE requests that a call causes may have to wait for an election.
const CALL_TIME: Duration = Duration::from_secs(20);

pub enum CallResult {
    Succeeded,
    /// With the error number.
    Failed(i32),
}

/// The process ends when its input is closed, and so also when the mount's process is killed.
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

        // `/proc/self/exe` stays valid when an upgrade replaces the program's file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("keelfs").arg("replay").arg(mount_point).current_dir("/").stderr(Stdio::null());
        let child = command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs)).spawn()?;

        mounted.replay.register_process(child.id());
        Ok(ReplayProcess { mounted, child, calls })
    }

    /// Fails if the process has ended, or hangs.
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

    /// The return of the call shows that the kernel has processed the unconditional reply to its `setattr`.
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

/// The mount must recognize the id of the process until it can send no more requests, but not after another process
/// could have got that id. So the id is cleared between the exit and the reaping.
fn kill_and_reap(mounted: &Mounted, mut child: Child) {
    let _ = child.kill();
    let pid = Pid::from_child(&child);
    let _ = rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT));
    mounted.replay.unregister_process();
    let _ = child.wait();
}
