//! What the kernel of one mount refers to: the inodes that it knows, and the open files and directories.
//!
//! An inode that has lost its last name, an orphan, must stay while a program uses it. But an `open` writes no log
//! entry, so the cluster asks each session whether it uses the orphan. This file tells the proxy which inodes are *in
//! use*, and the proxy answers for its session. After a no, the cluster may delete the orphan, so no new use may begin.
//!
//! Code that opens an inode must therefore keep this order:
//!
//! 1. Have a session, or the cluster would not ask this mount.
//! 2. Count the open.
//! 3. Read the inode, to check that it exists. If the read came first, the inode could be deleted before the count.
//!
//! An inode can be in use without being open: as a working directory, through an `O_PATH` descriptor, or in a bind
//! mount. The mount sees no such use. It only sees that the kernel *knows* the inode: from a reply that returns the
//! inode, which counts as a *lookup*, until the kernel sends `forget`. But the kernel also knows inodes that it has
//! merely cached, until it needs the memory. To count those as in use would keep deleted files for a long time. So:
//!
//! * Since Linux 6.18, the mount [asks the kernel](crate::operations::forget) to forget unused inodes. Every inode that
//!   the kernel knows counts as in use.
//! * Older kernels promptly forget an unused inode only if its last name was removed through this mount. Only such an
//!   inode counts as in use without being open.

use super::alias::{Alias, is_alias};
use super::overlay::Overlay;
use crate::abi::translate::OPENS_TO_EXECUTE;
use crate::kernel_cache::inodes::KernelInodes;
use fuser::FileHandle;
use keelfs_fs::Ino;
use keelfs_proxy::Proxy;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Notify;

/// Counts the kernel's references to each inode.
pub struct Handles {
    proxy: Proxy,
    /// Remembers recent writes to mapped files. It is told of the last close of an inode.
    overlay: Arc<Overlay>,
    /// Records what the kernel caches of each inode. It is told when the kernel has forgotten an inode.
    inodes: Arc<KernelInodes>,
    /// The number of the next handle.
    next: AtomicU64,
    references: Mutex<HashMap<Ino, References>>,
    /// The kernel forgets unused inodes on request.
    forgets_on_request: AtomicBool,
    /// Each known inode takes memory of the mount, so the kernel should not know more than this. The same number limits
    /// the entries of `names`.
    known_max: usize,
    /// Notified when the kernel knows more than `known_max` inodes.
    crowded: Notify,
    names: Mutex<LookedUpNames>,
    /// The listing of each open directory, by its handle.
    cursors: Mutex<HashMap<u64, Cursor>>,
}

/// How far an open directory has been listed. The mount fetches a listing in pages. A *cookie* is the number that marks
/// the position of an entry in its directory.
#[derive(Clone)]
pub struct Cursor {
    /// The first page that the last reply to the kernel has used, as the cookie after which that page begins.
    pub page: u64,
    /// The cookie at which the listing ends. It is fixed when the listing begins, so later entries are left out.
    pub end: u64,
    /// Locked while the next page is read ahead, so that the next request waits for that page.
    pub ahead: Arc<tokio::sync::Mutex<()>>,
}

/// Limit of [`LookedUpNames`] for one directory. If a removed directory had more, the mount cannot make the kernel drop
/// all of them, and the kernel may keep the directory until it needs the memory.
const NAMES_MAX: usize = 10_000;
/// The kernel may know one inode for so many bytes of the mount option `memory`.
const BYTES_PER_INODE: u64 = 2048;

/// The names that the kernel has looked up, whether they exist or not. The kernel does not forget a directory while it
/// caches a name in it. So to get rid of a removed directory, the mount must first tell the kernel to drop these names.
#[derive(Default)]
struct LookedUpNames {
    by_directory: HashMap<Ino, HashSet<Box<[u8]>>>,
    /// The number of names in all directories.
    count: usize,
}

/// The kernel's references to one inode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct References {
    /// The number of replies that returned the inode and that the kernel has not forgotten.
    lookups: u64,
    opens: u32,
    /// How many of the opens run the file as a program.
    runs: u32,
    /// Its last name was removed through this mount, or is about to be.
    is_removed_here: bool,
    /// It was created without a name and has not got one yet.
    is_nameless: bool,
    /// It was changed through a handle, and no writable handle was closed since. The next such close is reported to the
    /// cluster, so that programs which watch the tree get an event.
    is_written: bool,
    /// The proxy counts it as in use.
    is_counted: bool,
    /// An inode in `.snapshots` is known to the kernel by another number, its alias. This is what that number stands
    /// for.
    alias: Option<Alias>,
    privilege_setter: Option<PrivilegeSetter>,
}

/// The thread that has just set the mode or the capabilities of an inode, which make up its *privileges*. If that
/// thread changes the inode's attributes next, it is overlayfs [copying a file](crate::operations::privileges) to its
/// upper layer, and the change must not drop the privileges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrivilegeSetter {
    pub tid: u32,
    pub uid: u32,
}

impl Handles {
    pub fn new(proxy: Proxy, overlay: Arc<Overlay>, inodes: Arc<KernelInodes>, memory_bytes: u64) -> Arc<Handles> {
        Arc::new(Handles {
            proxy,
            overlay,
            inodes,
            next: AtomicU64::new(1),
            references: Mutex::default(),
            forgets_on_request: AtomicBool::new(false),
            known_max: (memory_bytes / BYTES_PER_INODE) as usize,
            crowded: Notify::new(),
            names: Mutex::default(),
            cursors: Mutex::default(),
        })
    }

    /// Record that the kernel forgets unused inodes on request. Must be called before the first lookup.
    pub fn set_forgets_on_request(&self) {
        self.forgets_on_request.store(true, Ordering::Relaxed);
    }

    fn forgets_on_request(&self) -> bool {
        self.forgets_on_request.load(Ordering::Relaxed)
    }

    /// Wait until the kernel knows too many inodes.
    pub async fn wait_for_excess(&self) {
        self.crowded.notified().await;
    }

    /// How many more inodes the kernel knows than it should.
    pub fn excess_inodes(&self) -> usize {
        self.references.lock().len().saturating_sub(self.known_max)
    }

    pub fn is_open(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.opens > 0)
    }

    /// Whether a process runs the file as its program.
    pub fn is_running(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.runs > 0)
    }

    /// The kernel has opened the file with these flags. Count the open as a run if the flags say that it is for `exec`.
    pub fn begin_run(&self, ino: Ino, flags: i32) {
        if flags & OPENS_TO_EXECUTE != 0 {
            self.change(ino, |refs| refs.runs = refs.runs.saturating_add(1));
        }
    }

    /// Undo [`Handles::begin_run`], when the kernel releases a handle that it had opened with these flags.
    pub fn end_run(&self, ino: Ino, flags: i32) {
        if flags & OPENS_TO_EXECUTE != 0 {
            self.change(ino, |refs| refs.runs = refs.runs.saturating_sub(1));
        }
    }

    /// Whether the kernel knows the inode. If not, no program on this mount watches the inode with inotify, because the
    /// kernel never forgets a watched inode.
    pub fn is_known(&self, ino: Ino) -> bool {
        self.references.lock().contains_key(&ino)
    }

    /// Record a change of the file, if it is open.
    pub fn note_written(&self, ino: Ino) {
        if let Some(refs) = self.references.lock().get_mut(&ino) {
            // A file that nobody has open gets no record, because no close would report the change.
            refs.is_written = refs.opens > 0;
        }
    }

    /// Whether [`Handles::note_written`] has recorded a change. This clears the record.
    pub fn take_written(&self, ino: Ino) -> bool {
        let mut all = self.references.lock();
        let Some(refs) = all.get_mut(&ino) else { return false };
        std::mem::take(&mut refs.is_written)
    }

    /// The inodes that the kernel knows.
    pub fn known(&self) -> Vec<Ino> {
        self.references.lock().keys().copied().collect()
    }

    /// Count an open. Dropping the guard takes the count back, unless it has become a handle. `None`: the inode has
    /// lost its names, and this session has already reported that it does not use it.
    pub fn open(self: &Arc<Self>, ino: Ino) -> Option<OpenGuard> {
        let may_use = self.change(ino, |refs| refs.opens += 1);
        may_use.then(|| OpenGuard { handles: Some(self.clone()), ino })
    }

    /// As [`Handles::open`], for a file that was created without a name.
    pub fn open_nameless(self: &Arc<Self>, ino: Ino) -> Option<OpenGuard> {
        let open = self.open(ino)?;
        self.change(ino, |refs| refs.is_nameless = true);
        Some(open)
    }

    pub fn is_nameless(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.is_nameless)
    }

    /// A file that was created without a name has got one. If overlayfs was copying a file into it, that copy is
    /// complete, so its [`PrivilegeSetter`] is removed too.
    pub fn set_named(&self, ino: Ino) {
        self.change(ino, |refs| refs.is_nameless = false);
        self.replace_privilege_setter(ino, None);
    }

    /// Record who has just set the privileges of this inode. Returns the previous record.
    pub fn replace_privilege_setter(&self, ino: Ino, setter: Option<PrivilegeSetter>) -> Option<PrivilegeSetter> {
        let mut all = self.references.lock();
        let refs = all.get_mut(&ino)?;
        std::mem::replace(&mut refs.privilege_setter, setter)
    }

    /// Count a reply that returns this inode to the kernel. Dropping the guard takes the count back, unless the reply
    /// was sent. `None` as in [`Handles::open`].
    pub fn count_lookup(self: &Arc<Self>, ino: Ino) -> Option<LookupGuard> {
        let may_use = self.change(ino, |refs| refs.lookups += 1);
        may_use.then(|| LookupGuard { handles: Some(self.clone()), ino })
    }

    /// As [`Handles::count_lookup`], for an inode in `.snapshots`. `None`: the kernel knows another inode by the same
    /// number, which is a hash.
    pub fn count_alias(self: &Arc<Self>, alias: Alias) -> Option<LookupGuard> {
        let lookup = self.count_lookup(alias.number())?;
        // The first lookup records what the number stands for. Later ones must mean the same.
        let known = *self.references.lock().get_mut(&alias.number())?.alias.get_or_insert(alias);
        (known == alias).then_some(lookup)
    }

    /// What a number in `.snapshots` stands for. `None`: this is an inode of the live tree.
    pub fn alias(&self, number: Ino) -> Option<Alias> {
        if !is_alias(number) {
            return None;
        }
        self.references.lock().get(&number)?.alias
    }

    /// The kernel has sent `forget` for this many of the inode's lookups.
    pub fn forget(&self, ino: Ino, lookups: u64) {
        self.change(ino, |refs| refs.lookups = refs.lookups.saturating_sub(lookups));
    }

    /// The last name of this inode is about to be removed through this mount.
    pub fn note_removal(&self, ino: Ino) {
        self.change(ino, |refs| refs.is_removed_here = true);
    }

    pub fn is_removed_here(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.is_removed_here)
    }

    /// Whether the proxy counts the inode as in use.
    pub fn is_in_use(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.is_counted)
    }

    /// Record in [`LookedUpNames`] that the kernel looks up this name in this directory, unless a limit is reached.
    pub fn note_name(&self, directory: Ino, name: &[u8]) {
        let LookedUpNames { by_directory, count } = &mut *self.names.lock();
        let names = by_directory.entry(directory).or_default();
        if *count < self.known_max && names.len() < NAMES_MAX && !names.contains(name) {
            names.insert(name.into());
            *count += 1;
        }
    }

    /// Remove and return the recorded names of this directory, which the kernel is about to forget.
    pub fn take_names(&self, directory: Ino) -> HashSet<Box<[u8]>> {
        let mut all = self.names.lock();
        let names = all.by_directory.remove(&directory).unwrap_or_default();
        all.count -= names.len();
        names
    }

    /// Those of the inodes that the kernel knows and no process has open.
    pub fn not_open(&self, inodes: Vec<Ino>) -> Vec<Ino> {
        let all = self.references.lock();
        inodes.into_iter().filter(|ino| all.get(ino).is_some_and(|refs| refs.opens == 0)).collect()
    }

    pub fn open_inodes(&self) -> Vec<Ino> {
        self.references.lock().iter().filter(|(_, refs)| refs.opens > 0).map(|(ino, _)| *ino).collect()
    }

    /// Count a close.
    pub fn close(&self, ino: Ino) {
        self.change(ino, |refs| refs.opens = refs.opens.saturating_sub(1));
    }

    /// Change the references to an inode, and tell the other parts of the mount what follows from that.
    ///
    /// Returns `false` if the change would begin to use an orphan that the session has already reported as unused. Then
    /// nothing has changed.
    fn change(&self, ino: Ino, change: impl FnOnce(&mut References)) -> bool {
        let mut all = self.references.lock();
        let before = all.get(&ino).copied().unwrap_or_default();
        let mut refs = before;
        change(&mut refs);

        // Tell the proxy if the use begins or ends. Lookups count as a use only if the kernel will forget the inode
        // once it is unused.
        let is_used_by_lookup = refs.lookups > 0 && (refs.is_removed_here || self.forgets_on_request());
        refs.is_counted = refs.opens > 0 || is_used_by_lookup;
        if refs.is_counted && !before.is_counted {
            let may_use = self.proxy.opened(ino);
            if !may_use {
                return false;
            }
        } else if before.is_counted && !refs.is_counted {
            self.proxy.closed(ino);
        }

        if before.opens > 0 && refs.opens == 0 {
            // `references` is still locked, so the overlay hears of this close before the file can be opened again.
            self.overlay.closed(ino);
        }

        // Store the references, or drop all records of an inode that the kernel no longer knows.
        if refs.opens > 0 || refs.lookups > 0 {
            let is_new = all.insert(ino, refs).is_none();
            // `crowded` wakes the thread that asks the kernel to forget inodes, which an older kernel cannot do.
            if is_new && all.len() > self.known_max && self.forgets_on_request() {
                self.crowded.notify_one();
            }
        } else {
            all.remove(&ino);
            self.take_names(ino);
            self.inodes.forget(ino);
        }
        true
    }

    pub fn cursor(&self, handle: u64) -> Option<Cursor> {
        self.cursors.lock().get(&handle).cloned()
    }

    pub fn set_cursor(&self, handle: u64, cursor: Cursor) {
        self.cursors.lock().insert(handle, cursor);
    }

    /// Count the close of a directory.
    pub fn close_directory(&self, ino: Ino, handle: u64) {
        self.cursors.lock().remove(&handle);
        self.close(ino);
    }

    /// The mount has ended. Release all inodes that the kernel did not release or forget.
    pub fn close_all(&self) {
        let all = std::mem::take(&mut *self.references.lock());
        for (ino, refs) in all {
            if refs.is_counted {
                self.proxy.closed(ino);
            }
        }
    }
}

/// A counted open that has not been returned to the kernel yet.
pub struct OpenGuard {
    /// `None` once the open has become a handle, so that the drop does nothing.
    handles: Option<Arc<Handles>>,
    ino: Ino,
}

impl OpenGuard {
    /// The handle for the reply. From here on the kernel is responsible for the release.
    pub fn into_handle(mut self) -> FileHandle {
        match self.handles.take() {
            Some(handles) => FileHandle(handles.next.fetch_add(1, Ordering::Relaxed)),
            // Not reached: only this method and the drop take `handles`.
            None => FileHandle(0),
        }
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        if let Some(handles) = self.handles.take() {
            handles.close(self.ino);
        }
    }
}

/// A counted lookup whose reply has not been sent yet.
pub struct LookupGuard {
    /// `None` once the reply is sent, so that the drop does nothing.
    handles: Option<Arc<Handles>>,
    ino: Ino,
}

impl LookupGuard {
    /// The reply is about to be sent. From here on the kernel is responsible for the `forget`.
    pub fn sent(mut self) {
        self.handles = None;
    }
}

impl Drop for LookupGuard {
    fn drop(&mut self) {
        if let Some(handles) = self.handles.take() {
            handles.forget(self.ino, 1);
        }
    }
}
