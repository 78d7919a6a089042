//! The mount's side of the replay process.

use super::calls::Order;
use crate::operations::call::Mounted;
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

/// How long one order may take. Its requests may wait for an election.
const ORDER_TIME: Duration = Duration::from_secs(20);

/// It ends with its input, so also when the mount's process is killed.
pub struct Process {
    mounted: Arc<Mounted>,
    child: Child,
    orders: BufReader<UnixStream>,
}

impl Process {
    pub fn start(mounted: Arc<Mounted>, mount_point: &Path) -> Result<Process> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let orders = BufReader::new(UnixStream::from_std(ours)?);
        // This path stays valid when an upgrade replaces the file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("keelfs").arg("replay").arg(mount_point).current_dir("/").stderr(Stdio::null());
        let child = command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs)).spawn()?;
        mounted.stage.set_process(Some(child.id()));
        Ok(Process { mounted, child, orders })
    }

    /// Returns the error number of the order, or 0. `Err`: the process has ended, or hangs.
    pub async fn execute(&mut self, order: &Order) -> Result<i32> {
        let mut line = serde_json::to_string(order)? + "\n";
        self.orders.write_all(line.as_bytes()).await?;
        line.clear();
        timeout(ORDER_TIME, self.orders.read_line(&mut line))
            .await
            .map_err(|_| Error::other("it does not answer"))??;
        // The kernel has processed the reply, so those with a larger size need not wait any longer.
        if let Some(ino) = self.mounted.stage.take_changed() {
            self.mounted.inodes.with(ino, |inode| inode.end_forced(self.child.id()));
        }
        line.trim().parse().map_err(|_| Error::other("it has ended"))
    }

    /// Its id counts until it can send no more requests, and not after another process could have got it.
    pub async fn stop(self) {
        let Process { mounted, mut child, .. } = self;
        let stop = move || {
            let (_, pid) = (child.kill(), Pid::from_child(&child));
            let _ =
                rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT));
            mounted.stage.set_process(None);
            let _ = child.wait();
        };
        let _ = tokio::task::spawn_blocking(stop).await;
    }
}
