//! The mount's side of the replay process.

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

/// How long one call may take. Its requests may wait for an election.
const CALL_TIME: Duration = Duration::from_secs(20);

/// It ends with its input, so also when the mount's process is killed.
pub struct ReplayProcess {
    mounted: Arc<Mounted>,
    child: Child,
    calls: BufReader<UnixStream>,
}

impl ReplayProcess {
    pub fn start(mounted: Arc<Mounted>, mount_point: &Path) -> Result<ReplayProcess> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let calls = BufReader::new(UnixStream::from_std(ours)?);
        // This path stays valid when an upgrade replaces the file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("keelfs").arg("replay").arg(mount_point).current_dir("/").stderr(Stdio::null());
        let child = command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs)).spawn()?;
        mounted.replay.set_process(Some(child.id()));
        Ok(ReplayProcess { mounted, child, calls })
    }

    /// Returns the error number of the call, or 0. `Err`: the process has ended, or hangs.
    pub async fn execute(&mut self, call: &Syscall) -> Result<i32> {
        let mut line = serde_json::to_string(call)? + "\n";
        self.calls.write_all(line.as_bytes()).await?;
        line.clear();
        timeout(CALL_TIME, self.calls.read_line(&mut line)).await.map_err(|_| Error::other("it does not answer"))??;
        // The kernel has processed the reply, so those with a larger size need not wait any longer.
        if let Some(ino) = self.mounted.replay.take_changed() {
            self.mounted.kernel.inodes().with(ino, |inode| inode.end_unconditional(self.child.id()));
        }
        line.trim().parse().map_err(|_| Error::other("it has ended"))
    }

    /// Its id counts until it can send no more requests, and not after another process could have got it.
    pub async fn stop(self) {
        let ReplayProcess { mounted, mut child, .. } = self;
        let stop = move || {
            let (_, pid) = (child.kill(), Pid::from_child(&child));
            let _ =
                rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT));
            mounted.replay.set_process(None);
            let _ = child.wait();
        };
        let _ = tokio::task::spawn_blocking(stop).await;
    }
}
