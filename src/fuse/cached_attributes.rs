//! The attributes that the kernel may have cached. It drops them before a change of them completes.
//!
//! An entry of the log may touch only a name, and still change the inode behind it: an unlink changes the number of links, and a
//! `Put` the size. So the mount records for a short time which inode depends on which names.

use super::expiring::Expiring;
use super::handles::Handles;
use super::notifier::Notifier;
use crate::fs::{Ino, Object};
use crate::volume::Validity;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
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
}

impl CachedAttributes {
    pub fn new(handles: Arc<Handles>, notifier: Arc<Notifier>) -> CachedAttributes {
        CachedAttributes { handles, notifier, dependents: Mutex::default() }
    }

    /// Record that the kernel gets these attributes. Returns how long it may cache them.
    pub fn grant(&self, ino: Ino, Validity { time, dependencies }: &Validity) -> Duration {
        let (mut dependents, until) = (self.dependents.lock(), Instant::now() + RECORD_TIME);
        let is_recorded = dependencies.len() <= DEPENDENCIES_MAX
            && dependencies.iter().all(|object| dependents.insert(object.clone(), ino, until));
        if is_recorded { *time } else { Duration::ZERO }
    }

    /// Have the kernel drop the attributes that depend on these objects; `None`: all.
    pub fn invalidate(&self, objects: Option<&[Object]>) {
        let granted = BTreeSet::from_iter(self.dependents.lock().take(objects));
        let end = Instant::now() + ACCEPT_TIME;
        for &ino in &granted {
            // The kernel reports an unknown inode also while it has not accepted the reply yet that contains it.
            while !self.notifier.drop_attributes(ino) && self.handles.is_known(ino) && Instant::now() < end {
                std::thread::sleep(ACCEPT_POLL);
            }
        }
        // The kernel keeps access lists without a time limit.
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
