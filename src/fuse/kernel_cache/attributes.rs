//! Records which attributes the kernel may cache, and makes the kernel drop them before a change completes. No grant
//! outlasts the mount's lease.
//!
//! The notification that drops the attributes also makes the kernel [discard](super::inode) the replies in flight. The
//! thread that waits for such a reply then uses the kernel's previous attributes. If those were outdated, the thread
//! would miss a completed change. So the kernel must have the current attributes whenever it is notified. Two rules
//! ensure this:
//!
//! * The mount grants only attributes that the kernel certainly has already, from an earlier reply
//!   ([`settle`](super::inode::KernelInode::settle), [`is_steady`](super::inode::KernelInode::is_steady)).
//! * The mount notifies only to end a grant, only once, and only while the lease of that grant lasts. Until then no
//!   change of the inode can have completed, so the granted attributes are still current.
//!
//! An entry of the log may touch only a name, and still change the inode with that name, as an unlink changes the
//! number of links. So a grant records all objects on which the attributes depend.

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
const RETRY_PAUSE: Duration = Duration::from_micros(50);

pub struct CachedAttributes {
    inodes: Arc<KernelInodes>,
    notifier: Arc<Notifier>,
    /// The inode whose attributes depend on each object. There is only one: the object is that inode, or a name of it.
    dependents: Mutex<Expiring<Object, Ino>>,
}

impl CachedAttributes {
    pub fn new(inodes: Arc<KernelInodes>, notifier: Arc<Notifier>) -> CachedAttributes {
        CachedAttributes { inodes, notifier, dependents: Mutex::default() }
    }

    /// Record a grant for attributes that the kernel must have already. Returns how long the kernel may cache them.
    pub fn grant(&self, ino: Ino, validity: &Validity) -> Duration {
        let Validity { time, dependencies } = validity;
        let mut dependents = self.dependents.lock();
        let now = Instant::now();

        // The change of a dependency that is not recorded would not revoke the grant.
        if dependencies.len() > DEPENDENCIES_MAX {
            return Duration::ZERO;
        }
        for object in dependencies.iter() {
            let is_inserted = dependents.insert(object.clone(), ino, now + ATTRIBUTE_RECORD_TIME);
            if !is_inserted {
                return Duration::ZERO;
            }
        }
        let is_known = self.inodes.with(ino, |inode| inode.record_grant(now + *time)).is_some();
        if !is_known {
            return Duration::ZERO;
        }

        // The kernel counts the time from when the thread processes the reply. Leave a margin for that delay.
        time.saturating_sub(ATTRIBUTE_SCHEDULING_TIME).min(ATTRIBUTE_CACHE_TIME)
    }

    /// Have the kernel drop the attributes that depend on these objects. With `None`, it drops all attributes.
    pub fn invalidate(&self, objects: Option<&[Object]>) {
        let dependents = self.dependents.lock().take(objects);
        let deadline = Instant::now() + ATTRIBUTE_SCHEDULING_TIME;
        for ino in dependents {
            let Some(lease_end) = self.inodes.and_then(ino, |inode| inode.revoke_grant()) else { continue };
            // With a list of objects, the mount is hearing of a change under the lease. A call to drop everything may
            // come after the lease has ended.
            let is_within_lease = objects.is_some() || lease_end > Instant::now();
            if is_within_lease {
                self.notify(ino, deadline);
            }
        }
    }

    /// The kernel may have evicted the inode just before the reply with the grant. It creates the inode again only when
    /// it processes that reply, and until then the notification has no effect. So this retries.
    fn notify(&self, ino: Ino, deadline: Instant) {
        let is_forgotten = || self.inodes.with(ino, |_| ()).is_none();
        loop {
            let is_dropped = self.notifier.drop_attributes(ino);
            if is_dropped || is_forgotten() || Instant::now() >= deadline {
                return;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}
