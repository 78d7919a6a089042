//! How a mount begins, in two steps. [`Unserved::mount`] creates the mount in the kernel, which needs no connection to
//! the cluster. [`Unserved::serve`] starts to answer its requests.

use crate::abi::polling::Polling;
use crate::activity::Activity;
use crate::adapter::Adapter;
use crate::fencing::Fencing;
use crate::files::Files;
use crate::kernel_cache::KernelCache;
use crate::locks::LockTable;
use crate::memory::MemoryLimit;
use crate::mount::namespace::Namespace;
use crate::mount::options::MountOptions;
use crate::mount::root::Root;
use crate::mount::siblings::Siblings;
use crate::mount::table::MountEntry;
use crate::mount::{self, MountError, Mounter, kernel, table};
use crate::mounted::Mounted;
use crate::operations;
use crate::outage::Outage;
use crate::replay::follow::Follower;
use crate::running::{Mount, MountedAt};
use fuser::{Config, SessionACL};
use keelfs_fs::Object;
use keelfs_fs::{Ino, MountProfile};
use keelfs_proxy::{Freshness, OnDrop, Proxy, WriteBehind};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const EVENT_LOOPS: usize = 4;

/// Mount the tree at an existing directory. Tasks on `runtime` serve the requests.
///
/// A mount is *dead* if its process has ended. If a dead keelfs mount is at the directory, it is removed first. A live
/// keelfs mount and a dead mount of another file system are errors.
///
/// Blocks until the FUSE handshake is done, so call it from a thread that no task needs.
pub fn mount(
    proxy: Proxy,
    runtime: tokio::runtime::Handle,
    at: &Path,
    options: MountOptions,
) -> Result<Mount, MountError> {
    Unserved::mount(at, options, Namespace::default())?.serve(proxy, Ino::ROOT, runtime)
}

/// A mount that exists in the kernel but is not served yet. Programs that use it wait in the kernel without a time
/// limit, and can be killed. Dropping it unmounts.
pub struct Unserved {
    at: MountedAt,
    /// Unlike `at.device`, this is also set for a mount in another mount namespace.
    device_numbers: Option<(u32, u32)>,
    options: MountOptions,
    /// The open `/dev/fuse`; `None` after the mount is served or has ended.
    requests: Option<OwnedFd>,
    owns_process: bool,
    siblings: Option<Arc<dyn Siblings>>,
}

struct NewMount {
    requests: OwnedFd,
    entry: Option<MountEntry>,
    path: PathBuf,
}

impl Unserved {
    /// As [`fn@mount`], without serving requests. This process never unmounts a mount in another `namespace` than its
    /// own.
    pub fn mount(at: &Path, options: MountOptions, namespace: Namespace) -> Result<Unserved, MountError> {
        if let Some(why) = kernel::obstacle() {
            return Err(MountError::Refused { why });
        }
        for (option, why) in &options.without_effect {
            mount::warn_without_effect(option, why);
        }
        for warning in kernel::warnings() {
            tracing::warn!("{warning}");
        }

        // Open `/dev/fuse` before entering the namespace, which may not have that device.
        let mounter = Mounter::for_this_user()?;
        let made = namespace.run(|| {
            let path = mount::canonical(at)?;
            mount::prepare_point(&path)?;
            let requests = mounter.mount(&path, &options)?;
            let entry = table::mounted_at(&path);
            Ok(NewMount { requests, entry, path })
        });
        let NewMount { requests, entry, path } = made.map_err(|error| mount::refused(&error))??;

        let at = if namespace.is_ours() { MountedAt::new(path) } else { MountedAt { path, device: None } };
        let device_numbers = entry.and_then(|entry| entry.device_numbers());
        Ok(Unserved { at, device_numbers, options, requests: Some(requests), owns_process: false, siblings: None })
    }

    /// The major and minor number of the mount.
    #[doc(hidden)]
    pub fn device(&self) -> Option<(u32, u32)> {
        self.device_numbers
    }

    /// Declare that this process serves only this mount. The option `memory` then limits the whole process.
    #[doc(hidden)]
    pub fn owning_process(mut self) -> Unserved {
        self.owns_process = true;
        self
    }

    pub fn with_siblings(mut self, siblings: Option<Arc<dyn Siblings>>) -> Unserved {
        self.siblings = siblings;
        self
    }

    /// Wait until the mount has been unmounted and no process uses it any more. Must be called within a tokio runtime.
    pub async fn ended(&mut self) -> std::io::Result<()> {
        if let Some(requests) = &self.requests {
            // The kernel reports the end of the mount as an error condition on the device.
            // SAFETY: the descriptor is borrowed, so it stays open while it is watched.
            let watched = unsafe { AsyncFd::register_with_interest(requests.as_fd(), Interest::ERROR)? };
            // tokio requires that the result is used, which `retain_ready` does without effect.
            watched.ready(Interest::ERROR).await?.retain_ready();
            drop(watched);
            self.requests = None;
        }
        Ok(())
    }

    /// Serve the directory `root` of the tree. Blocks until the FUSE handshake is done.
    pub fn serve(self, proxy: Proxy, root: Ino, runtime: tokio::runtime::Handle) -> Result<Mount, MountError> {
        // With an empty path, the root always stays the same directory.
        self.serve_path(proxy, (root, b""), runtime)
    }

    /// As [`Unserved::serve`], for the directory `root` that is at `path` in the tree now. Whenever another directory
    /// takes that path, the mount shows the new one.
    pub fn serve_path(
        mut self,
        proxy: Proxy,
        (root, path): (Ino, &[u8]),
        runtime: tokio::runtime::Handle,
    ) -> Result<Mount, MountError> {
        let failed = |error: std::io::Error| MountError::Session { why: error.to_string() };
        let Some(requests) = &self.requests else {
            return Err(MountError::Session { why: "it has been unmounted".into() });
        };
        let clone_device = || requests.try_clone().map_err(failed);

        let root = Arc::new(Root::new(root, mount::root::names(path)));
        let kernel = KernelCache::new(clone_device()?, self.device_numbers, &root, &self.options);
        let mounted = Arc::new(self.new_shared_state(proxy, runtime, root, kernel));
        let profile = MountProfile { release: env!("CARGO_PKG_VERSION").into(), options: self.options.summary() };
        mounted.proxy.register_mount(profile);

        let polling = Polling::new(clone_device()?, EVENT_LOOPS);
        let mut adapter = Adapter::new(mounted.clone(), &self.at.path, &self.options, polling);
        adapter.memory_limit = self.owns_process.then(|| MemoryLimit::new(self.options.memory_bytes));
        // fuser need not check the caller's user: without `allow_other`, the kernel admits only the user who has
        // mounted.
        let event_loops =
            fuser::Session::from_fd(adapter, clone_device()?, SessionACL::All, config()).map_err(failed)?;
        let notifier = event_loops.notifier();
        configure_proxy(&mounted);

        // The follower must note its starting point in the log before the first request is served, so that no watcher
        // misses a change.
        let mut follower = None;
        if self.options.notify {
            follower = Some(mounted.runtime.block_on(Follower::new(mounted.clone(), self.at.path.clone())));
        }

        let mount = Mount::start(self.at.clone(), event_loops, &mounted).map_err(failed)?;
        // From here on `mount` is responsible for unmounting.
        self.requests = None;

        if let Some(follower) = follower {
            mounted.runtime.spawn(follower.run(mount.ended()));
        }
        mounted.runtime.spawn(mounted.clone().prepare_for_outage());
        mounted.runtime.spawn(mounted.clone().keep_pages_current(mount.ended()));
        operations::forget::start(mounted, notifier, mount.ended()).map_err(failed)?;
        Ok(mount)
    }

    fn new_shared_state(
        &self,
        proxy: Proxy,
        runtime: tokio::runtime::Handle,
        root: Arc<Root>,
        kernel: KernelCache,
    ) -> Mounted {
        let locks = Arc::new(LockTable::default());
        let writes_behind = self.options.write_behind.is_some();
        Mounted {
            options: self.options.clone(),
            device: self.device_numbers,
            siblings: self.siblings.clone(),
            files: Files::new(&proxy, &runtime, kernel.inodes().clone(), self.options.memory_bytes),
            fencing: Fencing::new(proxy.clone(), locks.clone(), kernel.inodes().clone(), &self.at.path, writes_behind),
            outage: self.options.hard.then(|| Outage::new(&self.at.path)),
            replay: Default::default(),
            activity: Arc::new(Activity::of(proxy.clone())),
            warnings: Default::default(),
            proxy,
            runtime,
            root,
            kernel,
            locks,
        }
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

fn configure_proxy(mounted: &Arc<Mounted>) {
    let Mounted { proxy, options, .. } = &**mounted;
    let _context = mounted.runtime.enter();

    // Cached answers rely on leases, and only `Linearizable` reads use leases.
    if options.freshness == Freshness::Linearizable {
        proxy.enable_cache(options.memory_bytes, tell_kernel(mounted, KernelCache::invalidate));
        proxy.report_changes_of_others(tell_kernel(mounted, KernelCache::note_change_by_other));
    }

    // The mount owns the proxy, so a strong reference in the proxy's callback would be a cycle.
    let weak = Arc::downgrade(mounted);
    let open_files = move || weak.upgrade().map(|mounted| list_open_files(&mounted)).unwrap_or_default();
    proxy.list_open_files_with(Box::new(open_files));

    // The mount cannot safely make the kernel drop a cached name. FUSE has two notifications for that, but the first
    // locks the directory, and the second unmounts file systems (docs/kernel.md). So another client's change of such a
    // name must wait until the name has expired in the kernel.
    if let Some(names) = mounted.kernel.names().cloned() {
        proxy.delay_changes(Box::new(move || Box::pin(names.clone().wait_for_touched())));
    }

    configure_write_behind(mounted);

    if options.freshness == Freshness::Nearest {
        proxy.make_peek_see_own_changes();
    }
}

fn configure_write_behind(mounted: &Mounted) {
    let Mounted { proxy, options, .. } = mounted;
    let Some(lifetime) = options.write_behind else { return };
    let Some(losses) = mounted.fencing.losses().cloned() else { return };

    let inodes = mounted.kernel.inodes().clone();
    let overlay = mounted.files.overlay().clone();
    // The changes of a file with pages in the kernel's page cache must not be queued. Only the file's version tells
    // which pages are current, and a queued change has no version yet.
    let has_pages = move |ino| overlay.has_pages(ino) || inodes.with(ino, |inode| inode.has_pages()) == Some(true);
    proxy.write_behind(WriteBehind { lifetime, close_time: options.timeout, needs_versions: Box::new(has_pages) });
    proxy.tell_programs_apart(losses);
}

/// `tell` gets the objects that a change touches (`None`: everything).
fn tell_kernel(mounted: &Arc<Mounted>, tell: fn(&KernelCache, Option<&[Object]>)) -> OnDrop {
    let mounted = Arc::downgrade(mounted);
    Box::new(move |objects| {
        if let Some(mounted) = mounted.upgrade() {
            tell(&mounted.kernel, objects);
        }
    })
}

fn config() -> Config {
    let mut config = Config::default();
    config.n_threads = Some(EVENT_LOOPS);
    config.clone_fd = true;
    config
}

/// The form in which a mount reports its open files: all of them, and then once more those that are only read.
fn list_open_files(mounted: &Mounted) -> Vec<keelfs_fs::Ino> {
    let open = mounted.files.handles().open_inodes();
    let only_read = open.iter().filter(|ino| mounted.fencing.open_files().is_only_read(**ino));
    open.iter().chain(only_read).copied().collect()
}
