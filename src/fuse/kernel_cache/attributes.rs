//! The kernel may cache attributes, and drops them before a change of them completes.
//!
//! The notification for that makes the kernel discard the replies in flight, and use its old copy instead
//! ([`coherence`](crate::operations::coherence)). Two rules make this harmless, because the old copy is then
//! still current:
//!
//! * The kernel may cache only attributes on which it has [settled](super::inode::KernelInode::settle), or that are
//!   [steady](super::inode::KernelInode::is_steady).
//! * It is notified only of attributes that it may cache: once, and within the lease under which it got them.
//!
//! An entry of the log may touch only a name, and still change the inode behind it: an unlink changes the number of
//! links, and a `Put` the size. So the mount records for a short time which inode depends on which names.

use super::expiring::Expiring;
use super::inodes::KernelInodes;
use super::notifier::Notifier;
use keelfs_base::timing::{ATTRIBUTE_CACHE_TIME, ATTRIBUTE_RECORD_TIME, ATTRIBUTE_SCHEDULING_TIME};
use keelfs_fs::{Ino, Object};
use keelfs_proxy::Validity;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The kernel does not cache an inode with more names than this.
const DEPENDENCIES_MAX: usize = 16;
/// How often the mount checks whether the kernel has processed a reply with a new inode.
const PROCESS_POLL: Duration = Duration::from_micros(50);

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
    pub fn grant(&self, ino: Ino, Validity { time, dependencies }: &Validity) -> Duration {
        let (mut dependents, now) = (self.dependents.lock(), Instant::now());
        let is_recorded = dependencies.len() <= DEPENDENCIES_MAX
            && dependencies.iter().all(|object| dependents.insert(object.clone(), ino, now + ATTRIBUTE_RECORD_TIME))
            && self.inodes.with(ino, |inode| inode.note_grant(now + *time)).is_some();
        if is_recorded {
            time.saturating_sub(ATTRIBUTE_SCHEDULING_TIME).min(ATTRIBUTE_CACHE_TIME)
        } else {
            Duration::ZERO
        }
    }

    /// Have the kernel drop the attributes that depend on these objects. `None`: all, and the lease may have ended.
    pub fn invalidate(&self, objects: Option<&[Object]>) {
        let dependents = self.dependents.lock().take(objects);
        let end = Instant::now() + ATTRIBUTE_SCHEDULING_TIME;
        for ino in dependents {
            let lease_end = self.inodes.with(ino, |inode| inode.revoke_grant()).flatten();
            if lease_end.is_some_and(|lease_end| objects.is_some() || lease_end > Instant::now()) {
                // The kernel may have evicted the inode just before the reply, and not have created it again yet.
                let is_known = || self.inodes.with(ino, |_| ()).is_some();
                while !self.notifier.drop_attributes(ino) && is_known() && Instant::now() < end {
                    std::thread::sleep(PROCESS_POLL);
                }
            }
        }
    }
}
