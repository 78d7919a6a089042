//! The attributes that the kernel may have cached. It drops them before a change of them completes.
//!
//! An entry of the log may touch only a name, and still change the inode behind it: an unlink changes the number of links, and a
//! `Put` the size. So the mount records for a short time which inode depends on which names.
//!
//! The kernel keeps access lists without a time limit, also when it finds their inode under a new name. An *epoch* is a time in
//! which the mount hears of each change. The kernel must drop a list from an earlier epoch before it may cache the attributes.

use super::expiring::Expiring;
use super::handles::Handles;
use super::notifier::Notifier;
use crate::fs::{Ino, Object};
use crate::volume::Validity;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// How long a record is kept: much longer than a lease, because the kernel counts from when the caller continues.
const RECORD_TIME: Duration = Duration::from_secs(2);
/// The kernel does not cache an inode with more names than this.
const DEPENDENCIES_MAX: usize = 16;
/// How long the kernel may take to accept a reply that it has got, and how often that is checked.
const ACCEPT_TIME: Duration = Duration::from_millis(100);
const ACCEPT_POLL: Duration = Duration::from_micros(50);

pub struct CachedAttributes {
    handles: Arc<Handles>,
    notifier: Arc<Notifier>,
    /// The inode whose attributes depend on each object.
    dependents: Mutex<Expiring<Object, Ino>>,
    epoch: AtomicU32,
}

impl CachedAttributes {
    pub fn new(handles: Arc<Handles>, notifier: Arc<Notifier>) -> CachedAttributes {
        CachedAttributes { handles, notifier, dependents: Mutex::default(), epoch: AtomicU32::new(0) }
    }

    /// Record that the kernel asks for an access list of this inode.
    pub fn note_acl(&self, ino: Ino) {
        self.handles.note_acl(ino, self.epoch.load(Ordering::SeqCst));
    }

    /// Record that the kernel gets these attributes. Returns how long it may cache them.
    pub fn grant(&self, ino: Ino, Validity { time, dependencies }: &Validity) -> Duration {
        let (mut dependents, until) = (self.dependents.lock(), Instant::now() + RECORD_TIME);
        // Under the lock, so that no other reply comes first.
        if self.handles.take_outdated_acl(ino, self.epoch.load(Ordering::SeqCst)) {
            self.notifier.drop_attributes(ino);
        }
        let is_recorded = dependencies.len() <= DEPENDENCIES_MAX
            && dependencies.iter().all(|object| dependents.insert(object.clone(), ino, until));
        if is_recorded { *time } else { Duration::ZERO }
    }

    /// Have the kernel drop the attributes that depend on these objects; `None`: all.
    pub fn invalidate(&self, objects: Option<&[Object]>) {
        if objects.is_none() {
            self.epoch.fetch_add(1, Ordering::SeqCst);
        }
        let granted = BTreeSet::from_iter(self.dependents.lock().take(objects));
        let end = Instant::now() + ACCEPT_TIME;
        for &ino in &granted {
            // The kernel reports an unknown inode also while it has not accepted the reply yet that contains it.
            while !self.notifier.drop_attributes(ino) && self.handles.is_known(ino) && Instant::now() < end {
                std::thread::sleep(ACCEPT_POLL);
            }
        }
        // Access lists outlast the records.
        for object in objects.unwrap_or_default() {
            if let Object::Inode(ino) = *object
                && !granted.contains(&ino)
                && (ino == self.notifier.root || self.handles.is_known(ino))
            {
                self.notifier.drop_attributes(ino);
            }
        }
    }
}
