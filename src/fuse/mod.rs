//! The tree as a directory of this machine, through FUSE. Only this module uses the crate fuser.
//!
//! Each request of the kernel runs in its own task. The task sends commands and queries to the [`Volume`], then
//! replies.
//!
//! Each layer uses only itself and the layers above it.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `mount` | mounting and unmounting, options, the directory that is the root, and warnings about the machine's kernel |
//! | 2 | `abi` | the kernel's types and numbers, and what `/proc` says about a caller |
//! | 3 | `kernel_cache` | what the kernel may cache, and how it loses what has changed |
//! | 4 | `state` | what the mount remembers between requests: open files, locks, mapped pages |
//! | 5 | `operations` | what the requests do |
//! | 6 | `replay` | inotify for the changes of other mounts |
//! | 7 | `respond` `adapter` `requests` | the replies; the tasks, and limits on them; one handler for each request |
//!
//! Every operation sees all changes that completed before it, on any mount (V1 in SEMANTICS.md). The volume keeps
//! answers in memory under a lease. The kernel caches no names, and only attributes that have stopped changing. Files
//! are opened for direct IO, so a `read` is one request to this process, and atomic. With the mount option `pages`,
//! files that are open only for reading use the kernel's page cache instead, and the kernel makes sure before each
//! `read` that it has current attributes.
//!
//! Mappings, executed programs and `sendfile` always use the page cache. They show changes of other mounts as of the
//! last open or attribute request. The mount does not drop these pages when another mount writes, because the write
//! would then wait for the reads of all programs. [`state::overlay`] names further costs.
//!
//! Decision: fuser does not report whether a lock request is `flock` or `fcntl`, so [`abi::wire`] reads it from the
//! kernel's bytes.
//!
//! Sources: linux/Documentation/filesystems/fuse/, linux/fs/fuse/{dir,file,inode}.c, fuser 0.19.

mod abi;
mod adapter;
mod kernel_cache;
mod mount;
mod operations;
mod replay;
mod requests;
mod respond;
mod state;
#[cfg(test)]
mod tests;

pub use mount::namespace::Namespace;
pub use mount::options::{BadOption, MountOptions, Retry, SnapshotAccess, split};
pub use mount::{MountError, flags_of, remount};
pub use mount::{kernel, table};
pub use replay::calls::replay_orders;
pub use respond::log_of_killed_caller;
pub use state::activity::Activity;

use abi::polling::Polling;
use adapter::Adapter;
use fuser::{Config, Session, SessionACL};
use keelfs_fs::Ino;
use keelfs_volume::{Freshness, OnDrop, Volume, WriteBehind};
use kernel_cache::attributes::CachedAttributes;
use kernel_cache::inodes::KernelInodes;
use kernel_cache::notifier::Notifier;
use kernel_cache::refresher::Refresher;
use mount::root::Root;
use operations::call::Mounted;
use replay::follow::Follower;
use state::handles::Handles;
use state::lock_table::LockTable;
use state::overlay::Overlay;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Semaphore, watch};

/// Threads that read requests from the kernel.
const EVENT_LOOPS: usize = 4;
/// How long an unmount waits until no process uses the tree, and how often it checks.
const UNMOUNT_TIME: Duration = Duration::from_secs(3);
const UNMOUNT_POLL: Duration = Duration::from_millis(10);

/// Mount the volume at an existing directory. If a dead keelfs mount is there, it is removed first. A live keelfs mount
/// and a dead mount of another file system are errors. Tasks on `runtime` serve the requests. Blocks until the FUSE
/// handshake is done: call it from a thread that no task needs.
pub fn mount(
    volume: Volume,
    runtime: tokio::runtime::Handle,
    at: &Path,
    options: MountOptions,
) -> Result<Mount, MountError> {
    Unserved::mount(at, options, Namespace::default())?.serve(volume, Ino::ROOT, runtime)
}

/// A mount that exists in the kernel but is not served yet. Programs that use it wait in the kernel without a time
/// limit, and can be killed. Dropping it unmounts.
pub struct Unserved {
    at: MountedAt,
    /// Also of a mount in another namespace.
    device_numbers: Option<(u32, u32)>,
    options: MountOptions,
    /// The device that delivers the kernel's requests; `None` after the mount is served or has ended.
    requests: Option<OwnedFd>,
}

impl Unserved {
    /// As [`fn@mount`], without serving requests. A mount in another namespace must be unmounted there.
    pub fn mount(at: &Path, options: MountOptions, namespace: Namespace) -> Result<Unserved, MountError> {
        options.without_effect.iter().for_each(|(word, why)| mount::warn_without_effect(word, why));
        kernel::warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        // Opened outside the namespace, which may not have the device.
        let device = mount::device()?;
        let made = namespace.run(|| {
            let path = mount::canonical(at)?;
            mount::clear(&path)?;
            Ok((mount::mount(&path, &options, device)?, table::mounted_at(&path), path))
        });
        let (requests, entry, path) = made.map_err(|error| mount::refused(&error))??;
        let at = if namespace.is_ours() { MountedAt::new(path) } else { MountedAt { path, device: None } };
        let device_numbers = entry.and_then(|entry| entry.device_numbers());
        Ok(Unserved { at, device_numbers, options, requests: Some(requests) })
    }

    /// Wait until it has been unmounted and no process uses it any more. Must be called within a tokio runtime.
    pub async fn ended(&mut self) -> std::io::Result<()> {
        if let Some(requests) = &self.requests {
            // SAFETY: the descriptor is borrowed, so it stays open while it is watched.
            let watched = unsafe { AsyncFd::register_with_interest(requests.as_fd(), Interest::ERROR)? };
            watched.ready(Interest::ERROR).await?.retain_ready();
            drop(watched);
            self.requests = None;
        }
        Ok(())
    }

    /// Start to serve requests. `root` is the directory of the tree that becomes the root of the mount. Blocks until
    /// the FUSE handshake is done.
    pub fn serve(self, volume: Volume, root: Ino, runtime: tokio::runtime::Handle) -> Result<Mount, MountError> {
        self.serve_path(volume, (root, b""), runtime)
    }

    /// The same for the directory that is at this path now. Whenever another one is there, the mount shows that.
    pub fn serve_path(
        mut self,
        volume: Volume,
        (root, path): (Ino, &[u8]),
        runtime: tokio::runtime::Handle,
    ) -> Result<Mount, MountError> {
        let root = Arc::new(Root::new(root, mount::root::names(path)));
        let session_error = |error: std::io::Error| MountError::Session { why: error.to_string() };
        let Some(requests) = &self.requests else {
            return Err(MountError::Session { why: "it has been unmounted".into() });
        };
        let device = || requests.try_clone().map_err(session_error);
        let (overlay, notifier) =
            (Arc::new(Overlay::new(page_bytes())), Arc::new(Notifier { device: device()?, root: root.clone() }));
        let inodes = KernelInodes::new(root.clone());
        let handles = Handles::new(volume.clone(), overlay.clone(), inodes.clone(), self.options.memory_bytes);
        let mounted = Arc::new(Mounted {
            cached_attributes: CachedAttributes::new(inodes.clone(), notifier.clone()),
            inodes,
            handles,
            notifier,
            refresher: self.device_numbers.and_then(|device| Refresher::start(device).ok()),
            locks: Arc::new(LockTable::default()),
            overlay,
            freshness: self.options.freshness,
            closes: operations::closes::Closes::start(volume.clone(), &runtime),
            activity: Arc::new(Activity::of(volume.clone())),
            stage: Default::default(),
            volume,
            root,
            runtime,
            write_back: Semaphore::new(operations::contents::WRITE_BACK_BYTES_MAX),
            doubts: Default::default(),
            prefetch: Default::default(),
            warnings: Default::default(),
            writes_behind: self.options.write_behind.is_some(),
            reads_pages: self.options.pages,
            has_read_only_attributes: self.options.read_only_attributes,
            snapshots: self.options.snapshots,
            device: self.device_numbers,
        });
        let adapter = Adapter::new(mounted.clone(), &self.at.path, &self.options, Polling::new(device()?, EVENT_LOOPS));
        // Without `allow_other` the kernel admits only the user who mounted, so fuser need not check again.
        let session = Session::from_fd(adapter, device()?, SessionACL::All, config()).map_err(session_error)?;
        let notifier = session.notifier();
        if self.options.freshness == Freshness::Linearizable {
            let _context = mounted.runtime.enter();
            mounted.volume.enable_cache(self.options.memory_bytes, invalidate_kernel(&mounted));
        }
        if let Some(lifetime) = self.options.write_behind {
            let (inodes, overlay, _context) =
                (mounted.inodes.clone(), mounted.overlay.clone(), mounted.runtime.enter());
            // Versions tell which of the kernel's pages are current.
            let has_pages = move |ino| overlay.has_pages(ino) || inodes.with(ino, |it| it.has_pages()) == Some(true);
            mounted.volume.write_behind(WriteBehind {
                lifetime,
                close_time: self.options.timeout,
                needs_versions: Box::new(has_pages),
            });
        }
        if self.options.freshness == Freshness::Nearest {
            mounted.volume.peek_own_changes();
        }
        let follow = || mounted.runtime.block_on(Follower::new(mounted.clone(), self.at.path.clone()));
        let follower = self.options.notify.then(follow);
        let mount = Mount::start(self.at.clone(), session, mounted.activity.clone()).map_err(session_error)?;
        self.requests = None;
        if let Some(follower) = follower {
            mounted.runtime.spawn(follower.run(mount.ended()));
        }
        operations::forget::start(mounted, notifier, mount.ended()).map_err(session_error)?;
        Ok(mount)
    }
}

impl Drop for Unserved {
    fn drop(&mut self) {
        if self.requests.is_some()
            && let Err(error) = self.at.unmount()
        {
            tracing::warn!("cannot unmount {}: {error}", self.at.path.display());
        }
    }
}

/// The place of a mount of this process.
#[derive(Clone)]
struct MountedAt {
    path: PathBuf,
    /// The kernel's device number of the mount. It prevents that a different mount at the same path is unmounted.
    device: Option<String>,
}

impl MountedAt {
    fn new(path: PathBuf) -> MountedAt {
        let device = table::mounted_at(&path).filter(|entry| entry.is_ours()).map(|entry| entry.device);
        MountedAt { path, device }
    }

    /// Unmount it, if it is still mounted there.
    fn unmount(&self) -> Result<(), MountError> {
        let uppermost = table::mounted_at(&self.path).map(|entry| entry.device);
        if self.device.is_some() && uppermost == self.device { mount::unmount(&self.path) } else { Ok(()) }
    }
}

/// The function that invalidates in the kernel what the volume drops.
fn invalidate_kernel(mounted: &Arc<Mounted>) -> OnDrop {
    let mounted = Arc::downgrade(mounted);
    Box::new(move |objects| {
        if let Some(mounted) = mounted.upgrade() {
            mounted.cached_attributes.invalidate(objects);
        }
    })
}

fn page_bytes() -> usize {
    // SAFETY: the call takes only a number.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as usize }
}

fn config() -> Config {
    let mut config = Config::default();
    config.n_threads = Some(EVENT_LOOPS);
    config.clone_fd = true;
    config
}

/// A mounted tree. Dropping it unmounts.
pub struct Mount {
    at: MountedAt,
    /// How the mount ended; `None` while it lives.
    end: watch::Receiver<Option<Result<(), String>>>,
    activity: Arc<Activity>,
}

impl Mount {
    fn start(at: MountedAt, session: Session<Adapter>, activity: Arc<Activity>) -> std::io::Result<Mount> {
        let (ended, end) = watch::channel(None);
        std::thread::Builder::new().name("fuse".into()).spawn(move || {
            let outcome = session.run().map_err(|error| error.to_string());
            ended.send_replace(Some(outcome));
        })?;
        Ok(Mount { at, end, activity })
    }

    /// The canonical path of the mount point.
    pub fn path(&self) -> &Path {
        &self.at.path
    }

    pub fn activity(&self) -> Arc<Activity> {
        self.activity.clone()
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
