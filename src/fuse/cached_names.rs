//! The names that the kernel may have cached. No path leads through one of them after a change of it has completed.
//!
//! Before the kernel uses a name, it checks the permissions of the directory. A change of the name makes it drop the directory's
//! attributes ([`cached_attributes`](super::cached_attributes)), so it must ask for them first. The mount delays that reply until
//! the kernel has lost the outdated name. No change waits for this.
//!
//! | the outdated name | is lost |
//! |---|---|
//! | is not in use | at once: the mount prunes the inode, and the kernel's `forget` proves that it has no name left |
//! | was changed through this mount | when the kernel has accepted the reply to the change |
//! | is in use: an open file, or a directory with cached entries | when its time to live has ended |
//!
//! Cost: in the last case, paths through the directory wait for up to [`NAME_TIME`] plus [`SCHEDULING_TIME`]. To make this rare, the
//! kernel caches no names of open files, and none in a directory in which a path had to wait recently.
//!
//! The kernel's notifications for names do not fit. `FUSE_NOTIFY_INVAL_ENTRY` locks the directory, so two mounts that create files
//! in it could wait for each other. `FUSE_NOTIFY_INC_EPOCH` makes the kernel treat all names as deleted: it unmounts other file
//! systems below them, and `/proc` shows open files as deleted (`fuse_dentry_revalidate` in fs/fuse/dir.c).

use super::expiring::Expiring;
use super::handles::Handles;
use super::notifier::Notifier;
use crate::fs::{Attributes, FileKind, Ino, Object, Place};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest time to live of a name.
const NAME_TIME: Duration = Duration::from_millis(200);
/// The kernel counts a time to live from when the caller continues, which may be so much later than the reply.
const SCHEDULING_TIME: Duration = Duration::from_millis(250);
/// How long other threads wait while the kernel accepts the reply to a change. The change completes only after that.
const ACCEPT_TIME: Duration = Duration::from_millis(20);
/// How often inodes are pruned again while a reply waits for it.
const PRUNE_INTERVAL: Duration = Duration::from_millis(2);
/// How long no names are cached in a directory in which a path had to wait.
const UNCACHED_TIME: Duration = Duration::from_secs(10);

pub struct CachedNames {
    handles: Arc<Handles>,
    notifier: Arc<Notifier>,
    records: Mutex<Records>,
}

/// A name that the kernel may use without asking, up to some time.
#[derive(Clone)]
pub struct CachedName {
    pub place: Place,
    pub ino: Ino,
    pub until: Instant,
}

#[derive(Default)]
struct Records {
    current: Expiring<Object, CachedName>,
    outdated: Vec<CachedName>,
    /// The directories in which a path had to wait.
    uncached: Expiring<Ino, ()>,
}

impl CachedNames {
    pub fn new(handles: Arc<Handles>, notifier: Arc<Notifier>) -> CachedNames {
        CachedNames { handles, notifier, records: Mutex::default() }
    }

    /// Record that the kernel gets this name, which is valid for `time`. Returns how long it may cache it.
    pub fn grant(&self, place: Place, found: &Attributes, time: Duration) -> Duration {
        if !self.handles.forgets_on_request() || found.kind != FileKind::Directory && self.handles.is_open(found.ino) {
            return Duration::ZERO;
        }
        let (mut records, time) = (self.records.lock(), time.min(NAME_TIME));
        let name = CachedName { place, ino: found.ino, until: Instant::now() + time + SCHEDULING_TIME };
        if !records.uncached.contains(&name.place.parent) && records.add(name) { time } else { Duration::ZERO }
    }

    /// The names among these objects are about to change; `None`: any name.
    pub fn invalidate(&self, objects: Option<&[Object]>) {
        let (mut records, now) = (self.records.lock(), Instant::now());
        let outdated = records.current.take(objects);
        records.outdated.retain(|name| name.until > now);
        records.outdated.extend(outdated);
    }

    /// Whether the kernel may have an outdated name in this directory. Then it must not cache the directory's attributes.
    pub fn has_outdated(&self, directory: Ino) -> bool {
        self.records.lock().outdated.iter().any(|name| name.place.parent == directory)
    }

    /// Wait until the kernel has no outdated name in this directory.
    pub async fn drop_outdated(&self, directory: Ino) {
        // Names that are still outdated at this time have changed after the caller began.
        let end = Instant::now() + NAME_TIME + SCHEDULING_TIME;
        let mut has_waited = false;
        while self.has_outdated(directory) {
            let (forgotten, is_over) = (self.handles.forgotten.notified(), Instant::now() >= end);
            let inodes = self.still_outdated(directory, has_waited);
            if inodes.is_empty() || is_over {
                return;
            }
            self.notifier.prune(&inodes);
            let _ = tokio::time::timeout(PRUNE_INTERVAL, forgotten).await;
            has_waited = true;
        }
    }

    /// The inodes that may still have an outdated name in this directory.
    fn still_outdated(&self, directory: Ino, has_waited: bool) -> Vec<Ino> {
        let (mut records, now) = (self.records.lock(), Instant::now());
        let is_here = |name: &CachedName| name.place.parent == directory;
        records.outdated.retain(|name| !is_here(name) || self.handles.is_known(name.ino));
        if has_waited && records.outdated.iter().any(|name| is_here(name) && name.until <= now) {
            records.uncached.insert(directory, (), now + UNCACHED_TIME);
        }
        records.outdated.retain(|name| name.until > now);
        records.outdated.iter().filter(|name| is_here(name)).map(|name| name.ino).collect()
    }

    /// This mount has removed or renamed a name, and the kernel is about to do the same. Returns what it may have cached there.
    pub fn changed_here(&self, place: &Place) -> Option<CachedName> {
        self.invalidate(Some(&[object(place)]));
        let (mut records, mut newest) = (self.records.lock(), None);
        for name in records.outdated.iter_mut().filter(|name| name.place == *place) {
            newest = Some(name.clone());
            name.until = name.until.min(Instant::now() + ACCEPT_TIME);
        }
        newest
    }

    /// The kernel is about to move a cached name to this place, with its time to live.
    pub fn moved_here(&self, name: CachedName, is_current: bool) {
        let mut records = self.records.lock();
        if !(is_current && records.add(name.clone())) {
            records.outdated.push(name);
        }
    }
}

impl Records {
    /// `false`: there are too many names.
    fn add(&mut self, mut name: CachedName) -> bool {
        let key = object(&name.place);
        name.until = self.current.remove(&key).map_or(name.until, |earlier| earlier.until.max(name.until));
        let until = name.until;
        self.current.insert(key, name, until)
    }
}

fn object(place: &Place) -> Object {
    Object::Name(place.parent, place.name.clone())
}
