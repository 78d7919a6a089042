//! Who has opened each open file, and who may have stored in its pages.
//!
//! A process that has lost a lock must change nothing, not even through a memory mapping. But the kernel reports no
//! `mmap`, and a page that it writes back names no process. A store needs a handle for reading and writing, though, and
//! a page that was read. So the *mappers* of such a handle are its opener and the threads that read pages through it.
//! They are identified at the first page, because they may have ended before the write-back.

use super::holders::LocalHolder;
use crate::callers::lineage::Lineage;
use crate::callers::process::{Process, Ticks};
use keelfs_base::proc;
use keelfs_fs::{Ino, SessionId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;

/// Further threads that use one handle are not recorded.
const MAPPERS_MAX: usize = 64;

/// The open files of the mount, by inode and handle.
#[derive(Default)]
pub struct OpenFiles(Mutex<BTreeMap<(Ino, u64), OpenFile>>);

struct OpenFile {
    /// The process that has opened the file; not the thread, which may end before the file is closed. `None`: it cannot
    /// be identified. For a read-only handle this is the thread after all, which saves reading `/proc`.
    opener: Option<u32>,
    opened: Opening,
    /// The file is open for reading and writing, as a writable shared mapping needs.
    allows_stores: bool,
    /// The mappers, by the id of their thread.
    mappers: HashMap<u32, Lineage>,
    /// A mapper has lost a lock. This outlasts the unlock, as the dirty pages do.
    has_fenced_pages: bool,
    /// The opener has lost a lock. This outlasts the unlock too: a library flushes its buffer when it closes the file.
    is_fenced: bool,
    has_failed_write_back: bool,
}

/// When a file was opened.
#[derive(Clone, Copy)]
pub struct Opening {
    /// The mount's session at that time.
    pub session: SessionId,
    pub at: Ticks,
}

impl OpenFile {
    /// Whether this holder may have opened the file, no later than in the session of its lock.
    fn belongs_to(&self, holder: &LocalHolder) -> bool {
        let is_of_holder = self.opener.is_none_or(|opener| holder.pids().any(|pid| pid == opener));
        self.opened.session <= holder.requester.session && is_of_holder
    }
}

/// A thread, and the handle that it uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Mapper {
    pub handle: u64,
    pub tid: u32,
}

impl OpenFiles {
    pub fn opened(&self, ino: Ino, handle: u64, tid: u32, flags: i32, session: SessionId) {
        let allows_stores = flags & libc::O_ACCMODE == libc::O_RDWR;
        let is_read_only = flags & libc::O_ACCMODE == libc::O_RDONLY;
        let file = OpenFile {
            opener: if is_read_only { Some(tid) } else { proc::process_of(tid) },
            opened: Opening { session, at: Ticks::now() },
            allows_stores,
            mappers: HashMap::new(),
            has_fenced_pages: false,
            is_fenced: false,
            has_failed_write_back: false,
        };
        self.0.lock().insert((ino, handle), file);
    }

    pub fn note_failed_write_back(&self, ino: Ino) {
        for (_, file) in self.0.lock().range_mut(handles_of(ino)) {
            file.has_failed_write_back = true;
        }
    }

    /// Remove a handle. Returns whether a write-back of the file has failed while the handle was open.
    pub fn released(&self, ino: Ino, handle: u64) -> bool {
        let removed = self.0.lock().remove(&(ino, handle));
        removed.is_some_and(|file| file.has_failed_write_back)
    }

    pub fn opener(&self, ino: Ino, handle: u64) -> Option<u32> {
        self.0.lock().get(&(ino, handle))?.opener
    }

    pub fn opening(&self, ino: Ino, handle: u64) -> Option<Opening> {
        self.0.lock().get(&(ino, handle)).map(|file| file.opened)
    }

    /// The mappers of a file that are not recorded yet. `reader`: who reads pages now.
    pub fn unknown_mappers(&self, ino: Ino, reader: Option<Mapper>) -> Vec<Mapper> {
        let mut unknown = Vec::new();
        for (&(_, handle), file) in self.0.lock().range(handles_of(ino)) {
            if file.allows_stores && file.mappers.len() < MAPPERS_MAX {
                let opener = file.opener.map(|tid| Mapper { handle, tid });
                let reader = reader.filter(|reader| reader.handle == handle && Some(*reader) != opener);
                let both = reader.into_iter().chain(opener);
                unknown.extend(both.filter(|mapper| !file.mappers.contains_key(&mapper.tid)));
            }
        }
        unknown
    }

    pub fn add_mapper(&self, ino: Ino, mapper: Mapper, process: Lineage) {
        if let Some(file) = self.0.lock().get_mut(&(ino, mapper.handle)) {
            file.mappers.insert(mapper.tid, process);
        }
    }

    pub fn mappers(&self, ino: Ino) -> Vec<Lineage> {
        self.0.lock().range(handles_of(ino)).flat_map(|(_, file)| file.mappers.values().cloned()).collect()
    }

    /// Fence the handles that this holder had open when it lost its lock.
    pub fn fence_handles(&self, holder: &LocalHolder) {
        for file in self.0.lock().values_mut() {
            file.is_fenced |= file.belongs_to(holder);
        }
    }

    /// Whether this handle is fenced, or belongs to one of the `lost` holders, whose handles are not marked yet.
    pub fn is_fenced(&self, ino: Ino, handle: u64, lost: &[LocalHolder]) -> bool {
        let files = self.0.lock();
        let Some(file) = files.get(&(ino, handle)) else { return false };
        file.is_fenced || lost.iter().any(|holder| file.belongs_to(holder))
    }

    /// Fence the pages of all files that this holder of a lost lock has mapped.
    pub fn fence_pages(&self, holder: &LocalHolder) {
        for ((_, handle), file) in self.0.lock().iter_mut() {
            let has_the_lock = *handle == holder.requester.handle;
            file.has_fenced_pages |= file.mappers.values().any(|mapper| has_the_lock || holder.includes(mapper));
        }
    }

    /// The processes that have mapped a file through a handle with fenced pages.
    pub fn fenced_mappers(&self) -> Vec<Process> {
        let files = self.0.lock();
        let mappers = files.values().filter(|file| file.has_fenced_pages).flat_map(|file| file.mappers.values());
        mappers.filter_map(Lineage::process).cloned().collect()
    }

    /// All handles of a file share its pages, so one fenced handle is enough.
    pub fn has_fenced_pages(&self, ino: Ino) -> bool {
        self.0.lock().range(handles_of(ino)).any(|(_, file)| file.has_fenced_pages)
    }
}

fn handles_of(ino: Ino) -> RangeInclusive<(Ino, u64)> {
    (ino, 0)..=(ino, u64::MAX)
}
