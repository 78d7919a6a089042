//! Records which attributes the kernel may cache, and makes the kernel drop them before a change completes.
//!
//! For example, the reply to a `stat` lets the kernel cache a file's attributes for 0.1 s. That permission is a
//! *grant*. Then another mount sends a `chmod`. This mount finds the grant, and notifies the kernel, which then asks
//! for the attributes again.
//!
//! The notification has a side effect: the kernel discards the replies that are in flight, and their callers use the
//! kernel's old copy of the attributes ([`inode`](super::inode)). Two rules ensure that the old copy is then still
//! current:
//!
//! * The kernel may cache only attributes that it certainly has already: they are
//!   [settled](super::inode::KernelInode::settle) or [steady](super::inode::KernelInode::is_steady).
//! * The mount notifies the kernel only of attributes with a grant, only once, and only within the lease of that grant.
//!
//! An entry of the log may touch only a name, and still change the inode with that name: an unlink changes the number
//! of links, and a `Put` the size. So a grant also records the names on which the attributes depend.

use super::expiring::Expiring;
use super::inodes::KernelInodes;
use super::notifier::Notifier;
use keelfs_base::timing::{ATTRIBUTE_CACHE_TIME, ATTRIBUTE_RECORD_TIME, ATTRIBUTE_SCHEDULING_TIME};
use keelfs_fs::{Ino, Object};
use keelfs_proxy::Validity;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The kernel may not cache attributes that depend on more objects than this, as with many hard links.
const DEPENDENCIES_MAX: usize = 16;
/// How often the mount checks whether the kernel has processed a reply with a new inode.
const PROCESS_POLL: Duration = Duration::from_micros(50);

/// The grants for attributes.
pub struct CachedAttributes {
    inodes: Arc<KernelInodes>,
    notifier: Arc<Notifier>,
    /// The inode whose attributes depend on each object.
    dependents: Mutex<Expiring<Object, Ino>>,
}

impl CachedAttributes {
    pub fn new(inodes: Arc<KernelInodes>, notifier: Arc<Notifier>) -> CachedAttributes {
        CachedAttributes { inodes, notifier, dependents: Mutex::default() }
    }

    /// Record that the kernel gets settled or steady attributes. Returns how long it may cache them.
    pub fn grant(&self, ino: Ino, validity: &Validity) -> Duration {
        let Validity { time, dependencies } = validity;
        let mut dependents = self.dependents.lock();
        let now = Instant::now();

        // A change could not find a grant that is not recorded completely, so the kernel may then cache nothing.
        if dependencies.len() > DEPENDENCIES_MAX {
            return Duration::ZERO;
        }
        for object in dependencies.iter() {
            let is_inserted = dependents.insert(object.clone(), ino, now + ATTRIBUTE_RECORD_TIME);
            if !is_inserted {
                return Duration::ZERO;
            }
        }
        let granted = self.inodes.with(ino, |inode| inode.note_grant(now + *time));
        if granted.is_none() {
            return Duration::ZERO;
        }

        time.saturating_sub(ATTRIBUTE_SCHEDULING_TIME).min(ATTRIBUTE_CACHE_TIME)
    }

    /// Have the kernel drop the attributes that depend on these objects. `None`: all, and the lease may have ended.
    pub fn invalidate(&self, objects: Option<&[Object]>) {
        let dependents = self.dependents.lock().take(objects);
        let deadline = Instant::now() + ATTRIBUTE_SCHEDULING_TIME;
        for ino in dependents {
            let Some(lease_end) = self.inodes.with(ino, |inode| inode.revoke_grant()).flatten() else { continue };
            let is_within_lease = objects.is_some() || lease_end > Instant::now();
            if is_within_lease {
                self.notify(ino, deadline);
            }
        }
    }

    /// Send the notification that drops the attributes. The kernel may have evicted the inode just before the reply
    /// with the grant, and creates it again only when it processes that reply. So retry until the deadline.
    fn notify(&self, ino: Ino, deadline: Instant) {
        let is_forgotten = || self.inodes.with(ino, |_| ()).is_none();
        loop {
            let is_dropped = self.notifier.drop_attributes(ino);
            if is_dropped || is_forgotten() || Instant::now() >= deadline {
                return;
            }
            std::thread::sleep(PROCESS_POLL);
        }
    }
}
