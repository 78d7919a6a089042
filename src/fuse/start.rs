//! How a mount begins: first in the kernel, then with all that serves its requests.

use crate::abi::polling::Polling;
use crate::activity::Activity;
use crate::adapter::Adapter;
use crate::fencing::losses::Losses;
use crate::fencing::refused::Refusals;
use crate::files::handles::Handles;
use crate::files::overlay::Overlay;
use crate::kernel_cache::attributes::CachedAttributes;
use crate::kernel_cache::inodes::KernelInodes;
use crate::kernel_cache::names::CachedNames;
use crate::kernel_cache::notifier::Notifier;
use crate::kernel_cache::places::Places;
use crate::kernel_cache::refresher::Refresher;
use crate::locks::LockTable;
use crate::mount::namespace::Namespace;
use crate::mount::options::MountOptions;
use crate::mount::root::Root;
use crate::mount::{self, MountError, kernel, table};
use crate::operations;
use crate::operations::call::Mounted;
use crate::outage::Outage;
use crate::replay::follow::Follower;
use crate::running::{Mount, MountedAt};
use fuser::{Config, Session, SessionACL};
use keelfs_fs::{Ino, MountProfile};
use keelfs_volume::{Freshness, OnDrop, Volume, WriteBehind};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Semaphore;

/// Threads that read requests from the kernel.
const EVENT_LOOPS: usize = 4;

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
        let overlay = Arc::new(Overlay::new(page_bytes()));
        let places = Arc::new(Places::default());
        let notifier = Arc::new(Notifier { device: device()?, root: root.clone(), places: places.clone() });
        let inodes = KernelInodes::new(root.clone());
        let handles = Handles::new(volume.clone(), overlay.clone(), inodes.clone(), self.options.memory_bytes);
        let cluster = volume.nodes().cluster().as_u128();
        let writes_behind = self.options.write_behind.is_some();
        let refusals = Arc::new(Refusals::default());
        let losses = Losses::new(cluster, &self.at.path, writes_behind, inodes.clone(), refusals.clone());
        volume.register_mount(MountProfile {
            release: env!("CARGO_PKG_VERSION").into(),
            options: self.options.summary(),
        });
        // The replay process of `notify` must get other answers than programs do.
        let caches_names = self.options.freshness == Freshness::Linearizable && !self.options.notify;
        let mounted = Arc::new(Mounted {
            cached_names: CachedNames::new().filter(|_| caches_names),
            cached_attributes: CachedAttributes::new(inodes.clone(), notifier.clone()),
            inodes,
            places,
            handles,
            notifier,
            refresher: self.device_numbers.and_then(|device| Refresher::start(device).ok()),
            locks: Arc::new(LockTable::default()),
            holders: Default::default(),
            open_files: Default::default(),
            overlay,
            freshness: self.options.freshness,
            closes: crate::files::closes::Closes::start(volume.clone(), &runtime),
            activity: Arc::new(Activity::of(volume.clone())),
            replay: Default::default(),
            volume,
            root,
            runtime,
            write_back: Semaphore::new(operations::contents::WRITE_BACK_BYTES_MAX),
            rechecks: Default::default(),
            prefetch: Default::default(),
            warnings: Default::default(),
            writes_behind,
            losses,
            refusals,
            timeout: self.options.timeout,
            outage: self.options.hard.then(|| Outage::new(&self.at.path)),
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
        if let Some(names) = mounted.cached_names.clone() {
            mounted.volume.delay_changes(Box::new(move || Box::pin(names.clone().touched_expired())));
        }
        if let Some((lifetime, losses)) = self.options.write_behind.zip(mounted.losses.clone()) {
            let (inodes, overlay, _context) =
                (mounted.inodes.clone(), mounted.overlay.clone(), mounted.runtime.enter());
            // Versions tell which of the kernel's pages are current.
            let has_pages =
                move |ino| overlay.has_pages(ino) || inodes.with(ino, |inode| inode.has_pages()) == Some(true);
            mounted.volume.write_behind(WriteBehind {
                lifetime,
                close_time: self.options.timeout,
                needs_versions: Box::new(has_pages),
            });
            mounted.volume.tell_programs_apart(losses);
        }
        if self.options.freshness == Freshness::Nearest {
            mounted.volume.peek_own_changes();
        }
        let follow = || mounted.runtime.block_on(Follower::new(mounted.clone(), self.at.path.clone()));
        let follower = self.options.notify.then(follow);
        let mount = Mount::start(self.at.clone(), session, &mounted).map_err(session_error)?;
        self.requests = None;
        if let Some(follower) = follower {
            mounted.runtime.spawn(follower.run(mount.ended()));
        }
        mounted.runtime.spawn(mounted.clone().prepare_for_outage());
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

/// The function that invalidates in the kernel what the volume drops.
fn invalidate_kernel(mounted: &Arc<Mounted>) -> OnDrop {
    let mounted = Arc::downgrade(mounted);
    Box::new(move |objects| {
        if let Some(mounted) = mounted.upgrade() {
            if let Some(names) = &mounted.cached_names {
                names.touch(objects);
            }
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
