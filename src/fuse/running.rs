//! A mount that is served, and how it ends.

use crate::activity::Activity;
use crate::adapter::Adapter;
use crate::mount::{MountError, table, unmount};
use crate::mounted::Mounted;
use crate::operations::fenced::Fences;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long an unmount waits until no process uses the tree, and how often it checks.
const UNMOUNT_TIME: Duration = Duration::from_secs(3);
const UNMOUNT_POLL: Duration = Duration::from_millis(10);

/// Where this process has mounted the tree.
#[derive(Clone)]
pub(crate) struct MountedAt {
    pub path: PathBuf,
    /// The kernel's device number of the mount. It prevents that a different mount at the same path is unmounted.
    pub device: Option<String>,
}

impl MountedAt {
    pub fn new(path: PathBuf) -> MountedAt {
        let device = table::mounted_at(&path).filter(|entry| entry.is_ours()).map(|entry| entry.device);
        MountedAt { path, device }
    }

    /// Unmount it, if it is still mounted there.
    pub fn unmount(&self) -> Result<(), MountError> {
        let uppermost = table::mounted_at(&self.path).map(|entry| entry.device);
        if self.device.is_some() && uppermost == self.device { unmount(&self.path) } else { Ok(()) }
    }
}

/// A mounted tree. Dropping it unmounts.
pub struct Mount {
    at: MountedAt,
    /// How the mount ended; `None` while it lives.
    end: watch::Receiver<Option<Result<(), String>>>,
    activity: Arc<Activity>,
    fences: Fences,
}

impl Mount {
    pub(crate) fn start(
        at: MountedAt,
        event_loops: fuser::Session<Adapter>,
        mounted: &Arc<Mounted>,
    ) -> std::io::Result<Mount> {
        let (ended, end) = watch::channel(None);
        std::thread::Builder::new().name("fuse".into()).spawn(move || {
            let outcome = event_loops.run().map_err(|error| error.to_string());
            ended.send_replace(Some(outcome));
        })?;
        Ok(Mount { at, end, activity: mounted.activity.clone(), fences: Fences(Arc::downgrade(mounted)) })
    }

    /// The canonical path of the mount point.
    pub fn path(&self) -> &Path {
        &self.at.path
    }

    pub fn activity(&self) -> Arc<Activity> {
        self.activity.clone()
    }

    /// A handle that lists the processes which this mount refuses after a loss.
    pub fn fences(&self) -> Fences {
        self.fences.clone()
    }

    /// Wait until the mount has ended, whoever unmounted it. An error means that it ended by a failure.
    pub fn ended(&self) -> impl Future<Output = Result<(), String>> + use<> {
        let mut end = self.end.clone();
        async move {
            match end.wait_for(|end| end.is_some()).await {
                Ok(end) => end.clone().unwrap_or(Ok(())),
                Err(_) => Err("its thread has panicked".to_owned()),
            }
        }
    }

    /// Unmount, and wait for at most [`UNMOUNT_TIME`] until the mount has ended. If processes still use the tree, it
    /// disappears from the mount point now and ends with the last of them. Blocks, also on pending requests of the
    /// kernel: call it from a thread that no task needs.
    pub fn unmount(self) -> Result<(), MountError> {
        self.detach()?;
        let until = Instant::now() + UNMOUNT_TIME;
        while self.end.borrow().is_none() && Instant::now() < until {
            std::thread::sleep(UNMOUNT_POLL);
        }
        match &*self.end.borrow() {
            Some(Err(why)) => tracing::warn!("the mount at {} ended with an error: {why}", self.path().display()),
            Some(Ok(())) => {}
            None => tracing::warn!("{} is unmounted, but processes still use the mount", self.path().display()),
        }
        Ok(())
    }

    /// Leave the mount in the kernel's table, where it is dead as soon as this process ends.
    pub fn abandon(mut self) {
        self.at.device = None;
    }

    /// Unmount it, if it is still mounted there.
    fn detach(&self) -> Result<(), MountError> {
        // After the end, another mount at this path may have the same device number: the kernel assigns the lowest free
        // one.
        if matches!(*self.end.borrow(), Some(Ok(()))) {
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
