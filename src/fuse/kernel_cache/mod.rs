//! What the kernel may cache, and how it loses what has changed. docs/kernel.md has the rules.

mod attributes;
pub mod directory_nodes;
pub mod expiring;
pub mod inode;
pub mod inodes;
pub mod names;
pub mod notifier;
pub mod readers;
pub mod refresher;
pub mod times;

use crate::mount::options::MountOptions;
use crate::mount::root::Root;
use attributes::CachedAttributes;
use directory_nodes::DirectoryNodes;
use expiring::Expiring;
use inodes::KernelInodes;
use keelfs_fs::{Ino, Object};
use keelfs_proxy::{Freshness, Validity};
use names::CachedNames;
use notifier::Notifier;
use parking_lot::Mutex;
use refresher::Refresher;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What the kernel has cached of one mount, and the means to correct it.
pub struct KernelCache {
    inodes: Arc<KernelInodes>,
    directory_nodes: Arc<DirectoryNodes>,
    attributes: CachedAttributes,
    names: Option<Arc<CachedNames>>,
    /// Directory, thread and user: the kernel may have checked this search with old permissions.
    rechecks: Mutex<Expiring<(Ino, u32, u32), ()>>,
    notifier: Arc<Notifier>,
    refresher: Option<Refresher>,
}

impl KernelCache {
    /// `connection`: the open FUSE device. `device`: the major and minor number of the mount.
    pub fn new(
        connection: OwnedFd,
        device: Option<(u32, u32)>,
        root: &Arc<Root>,
        options: &MountOptions,
    ) -> KernelCache {
        let inodes = KernelInodes::new(root.clone());
        let directory_nodes = Arc::new(DirectoryNodes::default());
        let notifier =
            Arc::new(Notifier { device: connection, root: root.clone(), directory_nodes: directory_nodes.clone() });
        // The replay process of `notify` must get other answers than programs do.
        let caches_names = options.freshness == Freshness::Linearizable && !options.notify;
        KernelCache {
            attributes: CachedAttributes::new(inodes.clone(), notifier.clone()),
            names: CachedNames::new().filter(|_| caches_names),
            rechecks: Mutex::default(),
            refresher: device.and_then(|device| Refresher::start(device).ok()),
            inodes,
            directory_nodes,
            notifier,
        }
    }

    pub fn inodes(&self) -> &Arc<KernelInodes> {
        &self.inodes
    }

    pub fn directory_nodes(&self) -> &DirectoryNodes {
        &self.directory_nodes
    }

    pub fn notifier(&self) -> &Arc<Notifier> {
        &self.notifier
    }

    /// `None`: the kernel caches no names.
    pub fn names(&self) -> Option<&Arc<CachedNames>> {
        self.names.as_ref()
    }

    /// How long the kernel may cache a name that has a grant.
    pub fn name_time(&self) -> Duration {
        self.names.as_ref().map_or(Duration::ZERO, |names| names.time)
    }

    /// `None`: before Linux 5.9, or without `/proc`.
    pub fn refresher(&self) -> Option<&Refresher> {
        self.refresher.as_ref()
    }

    /// See [`CachedAttributes::grant`].
    pub fn grant_attributes(&self, ino: Ino, validity: &Validity) -> Duration {
        let has_doubted_names = self.names.as_ref().is_some_and(|names| !names.grants().doubted_in(ino).is_empty());
        if has_doubted_names { Duration::ZERO } else { self.attributes.grant(ino, validity) }
    }

    /// The proxy has dropped its answers about these objects; `None`: all.
    pub fn invalidate(&self, objects: Option<&[Object]>) {
        if let Some(names) = &self.names {
            names.touch(objects);
        }
        self.attributes.invalidate(objects);
    }

    /// It is another client that changes these objects.
    pub fn note_change_by_other(&self, objects: Option<&[Object]>) {
        if let Some(names) = &self.names {
            self.attributes.invalidate(Some(&names.touch_by_other(objects)));
        }
    }

    /// The next lookup of this caller in the directory must check the permissions again.
    pub fn note_recheck(&self, directory: Ino, tid: u32, uid: u32, until: Instant) {
        self.rechecks.lock().insert((directory, tid, uid), (), until);
    }

    pub fn is_recheck_due(&self, directory: Ino, tid: u32, uid: u32) -> bool {
        self.rechecks.lock().get(&(directory, tid, uid)).is_some()
    }

    pub fn end_recheck(&self, directory: Ino, tid: u32, uid: u32) {
        self.rechecks.lock().remove(&(directory, tid, uid));
    }
}
