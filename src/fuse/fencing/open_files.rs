//! Who has opened each open file, and who may have written to it through a memory mapping.
//!
//! When a lock is lost, the mount fences the holder's handles, and the pages that the holder has mapped. But the kernel
//! reports no `mmap`, and a write-back names no process, so the mount must infer who has mapped a file.
//!
//! To write to a mapping, a process needs a handle for both reading and writing, and the kernel must first have read
//! the page. So the possible *mappers* of such a handle are the process that has opened it, and the threads that read
//! pages through it. The mount looks them up in `/proc` as soon as a page is read, because they may have ended by the
//! time of the write-back.

use super::holders::LocalHolder;
use crate::callers::lineage::Lineage;
use crate::callers::process::{Process, Ticks};
use keelfs_base::proc;
use keelfs_fs::{Ino, SessionId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;

/// For one handle.
const MAPPERS_MAX: usize = 64;

/// By inode and handle.
#[derive(Default)]
pub struct OpenFiles(Mutex<BTreeMap<(Ino, u64), OpenFile>>);

struct OpenFile {
    opener: Opener,
    opened: Opening,
    /// The file is open for reading and writing, as a writable shared mapping needs.
    allows_stores: bool,
    /// By the id of the mapper's thread.
    mappers: HashMap<u32, Lineage>,
    /// A mapper has lost a lock. This stays set after the mapper unlocks, because its dirty pages stay too.
    has_fenced_pages: bool,
    /// The opener has lost a lock. This stays set after the opener unlocks, because a library may still write its
    /// buffer when it closes the file.
    is_fenced: bool,
    has_failed_write_back: bool,
}

/// A request names only the thread, which may end before the file is closed.
#[derive(Clone, Copy)]
enum Opener {
    /// For a writable handle.
    Process(u32),
    /// For a read-only handle, the mount saves the lookup in `/proc`. The id equals that of the process only for the
    /// main thread.
    Thread(u32),
    /// The lookup has failed, so this may be any process.
    Unidentified,
}

impl Opener {
    fn id(self) -> Option<u32> {
        match self {
            Opener::Process(id) | Opener::Thread(id) => Some(id),
            Opener::Unidentified => None,
        }
    }

    fn may_be_one_of(self, holder: &LocalHolder) -> bool {
        match self {
            Opener::Process(id) | Opener::Thread(id) => holder.pids().any(|pid| pid == id),
            Opener::Unidentified => true,
        }
    }
}

#[derive(Clone, Copy)]
pub struct Opening {
    pub session: SessionId,
    pub at: Ticks,
}

impl OpenFile {
    /// A handle from a later session was opened after the lock was lost.
    fn belongs_to(&self, holder: &LocalHolder) -> bool {
        self.opened.session <= holder.requester.session && self.opener.may_be_one_of(holder)
    }

    fn takes_mappers(&self) -> bool {
        self.allows_stores && self.mappers.len() < MAPPERS_MAX
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Mapper {
    pub handle: u64,
    pub tid: u32,
}

impl OpenFiles {
    pub fn opened(&self, ino: Ino, handle: u64, tid: u32, flags: i32, session: SessionId) {
        let allows_stores = flags & libc::O_ACCMODE == libc::O_RDWR;
        let opener = match flags & libc::O_ACCMODE {
            libc::O_RDONLY => Opener::Thread(tid),
            _ => proc::process_of(tid).map_or(Opener::Unidentified, Opener::Process),
        };
        let file = OpenFile {
            opener,
            opened: Opening { session, at: Ticks::now() },
            allows_stores,
            mappers: HashMap::new(),
            has_fenced_pages: false,
            is_fenced: false,
            has_failed_write_back: false,
        };
        self.0.lock().insert((ino, handle), file);
    }

    /// Whether the file is open, and each of its handles is read-only.
    pub fn is_only_read(&self, ino: Ino) -> bool {
        self.0.lock().range(handles_of(ino)).next().is_some() && !self.is_open_for_writing(ino)
    }

    pub fn is_open_for_writing(&self, ino: Ino) -> bool {
        self.0.lock().range(handles_of(ino)).any(|(_, file)| !matches!(file.opener, Opener::Thread(_)))
    }

    pub(crate) fn note_failed_write_back(&self, ino: Ino) {
        for (_, file) in self.0.lock().range_mut(handles_of(ino)) {
            file.has_failed_write_back = true;
        }
    }

    /// Returns whether a write-back of the file has failed while the handle was open.
    pub fn released(&self, ino: Ino, handle: u64) -> bool {
        let removed = self.0.lock().remove(&(ino, handle));
        removed.is_some_and(|file| file.has_failed_write_back)
    }

    pub(crate) fn opener(&self, ino: Ino, handle: u64) -> Option<u32> {
        self.0.lock().get(&(ino, handle))?.opener.id()
    }

    pub fn opening(&self, ino: Ino, handle: u64) -> Option<Opening> {
        self.0.lock().get(&(ino, handle)).map(|file| file.opened)
    }

    /// The possible mappers of this file that are not recorded yet. `reader`: the thread that is reading pages of the
    /// file now.
    pub(crate) fn unknown_mappers(&self, ino: Ino, reader: Option<Mapper>) -> Vec<Mapper> {
        let mut unknown = Vec::new();
        for (&(_, handle), file) in self.0.lock().range(handles_of(ino)) {
            if file.takes_mappers() {
                // The id of the opener's process is also the id of its main thread.
                let opener = file.opener.id().map(|tid| Mapper { handle, tid });
                let other_reader = reader.filter(|reader| reader.handle == handle && Some(*reader) != opener);
                let mappers = other_reader.into_iter().chain(opener);
                unknown.extend(mappers.filter(|mapper| !file.mappers.contains_key(&mapper.tid)));
            }
        }
        unknown
    }

    pub(crate) fn add_mapper(&self, ino: Ino, mapper: Mapper, process: Lineage) {
        if let Some(file) = self.0.lock().get_mut(&(ino, mapper.handle)) {
            file.mappers.insert(mapper.tid, process);
        }
    }

    pub(crate) fn mappers(&self, ino: Ino) -> Vec<Lineage> {
        self.0.lock().range(handles_of(ino)).flat_map(|(_, file)| file.mappers.values().cloned()).collect()
    }

    pub(crate) fn fence_handles(&self, holder: &LocalHolder) {
        for file in self.0.lock().values_mut() {
            file.is_fenced |= file.belongs_to(holder);
        }
    }

    /// `lost` has the holders of lost locks that are not released yet. [`OpenFiles::fence_handles`] sets the flag only
    /// at the release.
    pub(crate) fn is_fenced(&self, ino: Ino, handle: u64, lost: &[LocalHolder]) -> bool {
        let files = self.0.lock();
        let Some(file) = files.get(&(ino, handle)) else { return false };
        file.is_fenced || lost.iter().any(|holder| file.belongs_to(holder))
    }

    pub(crate) fn fence_pages(&self, holder: &LocalHolder) {
        for ((_, handle), file) in self.0.lock().iter_mut() {
            // All mappers of the handle through which the lock was taken rely on the lock.
            let is_locking_handle = *handle == holder.requester.handle;
            file.has_fenced_pages |= file.mappers.values().any(|mapper| is_locking_handle || holder.includes(mapper));
        }
    }

    pub(crate) fn fenced_mappers(&self) -> Vec<Process> {
        let files = self.0.lock();
        let mappers = files.values().filter(|file| file.has_fenced_pages).flat_map(|file| file.mappers.values());
        mappers.filter_map(Lineage::process).cloned().collect()
    }

    /// All handles of a file share its pages, so one handle with fenced pages is enough.
    pub(crate) fn has_fenced_pages(&self, ino: Ino) -> bool {
        self.0.lock().range(handles_of(ino)).any(|(_, file)| file.has_fenced_pages)
    }
}

fn handles_of(ino: Ino) -> RangeInclusive<(Ino, u64)> {
    (ino, 0)..=(ino, u64::MAX)
}
