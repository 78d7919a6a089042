//! The handle of a mount that is being served, and the ways to end that mount.

use crate::activity::Activity;
use crate::adapter::Adapter;
use crate::mount::{MountError, table, unmount};
use crate::mounted::Mounted;
use crate::operations::fenced::Fences;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long an unmount waits until no process uses the mount.
const UNMOUNT_TIME: Duration = Duration::from_secs(3);
const UNMOUNT_POLL: Duration = Duration::from_millis(10);

#[derive(Clone)]
pub(crate) struct MountedAt {
    pub path: PathBuf,
    /// Tells the mount from another mount at the same path. `None`: this process must not unmount anything at the path,
    /// because the mount is in another namespace, was not found in the table of mounts, or was
    /// [abandoned](Mount::abandon).
    pub device: Option<String>,
}

impl MountedAt {
    pub fn new(path: PathBuf) -> MountedAt {
        let device = table::mounted_at(&path).filter(|entry| entry.is_ours()).map(|entry| entry.device);
        MountedAt { path, device }
    }

    /// Unmount the path, but only if this mount is the uppermost one there.
    pub fn unmount(&self) -> Result<(), MountError> {
        let uppermost = table::mounted_at(&self.path).map(|entry| entry.device);
        let is_this_mount = self.device.is_some() && uppermost == self.device;
        if is_this_mount { unmount(&self.path) } else { Ok(()) }
    }
}

enum Status {
    Serving,
    Unmounted,
    Failed(String),
}

impl Status {
    fn has_ended(&self) -> bool {
        !matches!(self, Status::Serving)
    }
}

/// A mounted tree. Dropping it unmounts.
pub struct Mount {
    at: MountedAt,
    status: watch::Receiver<Status>,
    activity: Arc<Activity>,
    fences: Fences,
}

impl Mount {
    pub(crate) fn start(
        at: MountedAt,
        event_loops: fuser::Session<Adapter>,
        mounted: &Arc<Mounted>,
    ) -> std::io::Result<Mount> {
        let (status_sender, status) = watch::channel(Status::Serving);
        std::thread::Builder::new().name("fuse".into()).spawn(move || {
            let end = match event_loops.run() {
                Ok(()) => Status::Unmounted,
                Err(error) => Status::Failed(error.to_string()),
            };
            status_sender.send_replace(end);
        })?;
        Ok(Mount { at, status, activity: mounted.activity.clone(), fences: Fences(Arc::downgrade(mounted)) })
    }

    /// The canonical path of the mount point.
    pub fn path(&self) -> &Path {
        &self.at.path
    }

    pub fn activity(&self) -> Arc<Activity> {
        self.activity.clone()
    }

    /// A handle that lists the fenced processes.
    pub fn fences(&self) -> Fences {
        self.fences.clone()
    }

    /// Wait until the mount has ended, whoever unmounted it.
    pub fn ended(&self) -> impl Future<Output = Result<(), String>> + use<> {
        let mut status = self.status.clone();
        async move {
            match status.wait_for(Status::has_ended).await.as_deref() {
                Ok(Status::Failed(why)) => Err(why.clone()),
                Ok(_) => Ok(()),
                Err(_) => Err("its thread has panicked".to_owned()),
            }
        }
    }

    /// Unmount, and wait for at most [`UNMOUNT_TIME`] until the mount has ended. If processes still use the mount, it
    /// disappears from the mount point now, and ends with the last of these processes.
    ///
    /// This blocks, and may wait for requests that the runtime's tasks must answer. So call it from a thread that no
    /// task needs.
    pub fn unmount(self) -> Result<(), MountError> {
        self.detach()?;
        let until = Instant::now() + UNMOUNT_TIME;
        while !self.status.borrow().has_ended() && Instant::now() < until {
            std::thread::sleep(UNMOUNT_POLL);
        }
        match &*self.status.borrow() {
            Status::Failed(why) => tracing::warn!("the mount at {} ended with an error: {why}", self.path().display()),
            Status::Unmounted => {}
            Status::Serving => {
                tracing::warn!("{} is unmounted, but processes still use the mount", self.path().display())
            }
        }
        Ok(())
    }

    /// Drop this handle without unmounting. The mount stays in the kernel's table, and is dead once this process ends.
    pub fn abandon(mut self) {
        self.at.device = None;
    }

    /// Does not wait for the end of the mount.
    fn detach(&self) -> Result<(), MountError> {
        // An unmount frees the device number, so a new mount at this path may have the same one. After a failure,
        // however, the dead mount may still be in the kernel's table, and must be removed.
        if matches!(*self.status.borrow(), Status::Unmounted) {
            return Ok(());
        }
        self.at.unmount()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        if let Err(error) = self.detach() {
            tracing::warn!("cannot unmount {}: {error}", self.path().display());
        }
    }
}
