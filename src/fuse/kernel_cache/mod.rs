//! What the kernel has cached of this mount, and how the mount keeps those caches current.
//!
//! The kernel keeps its own *copy* of each inode's attributes. It also caches the pages of files, and names. Other
//! mounts change the tree without this kernel's knowledge.
//!
//! The mount has two means: its replies to the kernel's requests, and *notifications*, which it sends without a
//! request. It cannot see their effect, so it records what it has sent, and infers what the kernel may have. [`inode`]
//! explains that for attributes and pages, and [`names`] for names. docs/kernel.md gives an overview.
//!
//! Invariant: the kernel may cache attributes or a name only while the mount has a record of that permission, a
//! *grant*. Before a change completes, the mount looks for the grants that the change affects:
//!
//! * It revokes a grant for attributes with a notification.
//! * It puts a name in doubt, because no notification drops a name safely. The kernel cannot use such a name until the
//!   cluster has confirmed it.

mod attributes;
pub mod directory_nodes;
pub mod expiring;
pub mod inode;
pub mod inodes;
pub mod names;
pub mod notifier;
pub mod readers;
pub mod refresher;
pub mod rename_sources;
pub mod shared_names;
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
use rename_sources::RenameSources;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub struct KernelCache {
    inodes: Arc<KernelInodes>,
    directory_nodes: Arc<DirectoryNodes>,
    attributes: CachedAttributes,
    names: Option<Arc<CachedNames>>,
    /// The lookups whose permission the mount must check again, because the kernel may have discarded the reply with a
    /// directory's new mode or owner.
    rechecks: Mutex<Expiring<Search, ()>>,
    rename_sources: RenameSources,
    notifier: Arc<Notifier>,
    refresher: Option<Refresher>,
}

#[derive(PartialEq, Eq, Hash)]
struct Search {
    directory: Ino,
    tid: u32,
    uid: u32,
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
        // Names are cached only under a lease, which needs `Linearizable`. With `notify`, the replay process looks up
        // names as they were before each change, and other programs must not see those.
        let caches_names = options.freshness == Freshness::Linearizable && !options.notify;
        KernelCache {
            attributes: CachedAttributes::new(inodes.clone(), notifier.clone()),
            names: CachedNames::new().filter(|_| caches_names),
            rechecks: Mutex::default(),
            rename_sources: RenameSources::default(),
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

    pub fn rename_sources(&self) -> &RenameSources {
        &self.rename_sources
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

    /// Record that the kernel may cache the attributes of this inode, and return for how long. The time is zero for a
    /// directory that has a name in doubt, which keeps the kernel from using that name.
    pub fn grant_attributes(&self, ino: Ino, validity: &Validity) -> Duration {
        let has_doubted_names = self.names.as_ref().is_some_and(|names| !names.grants().doubted_in(ino).is_empty());
        let must_ask = has_doubted_names || self.rename_sources.expects_restart(ino);
        if must_ask { Duration::ZERO } else { self.attributes.grant(ino, validity) }
    }

    /// A lookup in this directory is about to make a rename start again. Have the kernel ask for the directory's
    /// attributes then, because that request is the only sign of the new start.
    pub fn expect_restart(&self, directory: Ino, has_lease: bool) {
        self.rename_sources.note_restart(directory);
        // Without a lease, all grants have expired.
        if has_lease {
            self.attributes.invalidate(Some(&[Object::Inode(directory)]));
        }
    }

    /// The `objects` are about to change. `None`: anything may change.
    pub fn invalidate(&self, objects: Option<&[Object]>) {
        if let Some(names) = &self.names {
            names.put_in_doubt(objects);
        }
        self.attributes.invalidate(objects);
    }

    /// Called after [`KernelCache::invalidate`] if the change may be another client's.
    pub fn note_change_by_other(&self, objects: Option<&[Object]>) {
        if let Some(names) = &self.names {
            let parents = names.prepare_change_by_other(objects);
            self.attributes.invalidate(Some(&parents));
        }
        for object in objects.unwrap_or_default() {
            if let Object::Inode(ino) = object {
                self.inodes.with(*ino, |inode| inode.note_change_by_other());
            }
        }
    }

    pub fn note_recheck(&self, directory: Ino, tid: u32, uid: u32, until: Instant) {
        self.rechecks.lock().insert(Search { directory, tid, uid }, (), until);
    }

    pub fn is_recheck_due(&self, directory: Ino, tid: u32, uid: u32) -> bool {
        self.rechecks.lock().get(&Search { directory, tid, uid }).is_some()
    }

    pub fn end_recheck(&self, directory: Ino, tid: u32, uid: u32) {
        self.rechecks.lock().remove(&Search { directory, tid, uid });
    }
}
