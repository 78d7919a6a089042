//! What the kernel has of each inode, as far as the mount can tell. [`coherence`](crate::operations::coherence)
//! explains why that matters, and acts on it.

use super::readers::Readers;
use super::times::{CLEAR_TIME, LATE_TIME, PROCESS_TIME, SETTLE_TIME};
use crate::mount::root::Root;
use keelfs_fs::{Attributes, FileKind, Ino, LogIndex};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub struct KernelInodes {
    /// The kernel never forgets it.
    root: Arc<Root>,
    inodes: Mutex<HashMap<Ino, Box<KernelInode>>>,
}

pub struct KernelInode {
    /// The newest attributes that the mount has seen. It never replies with older ones.
    pub newest: Attributes,
    /// When a reply with them was first sent that nothing can have overtaken.
    sent: Option<Instant>,
    /// All replies that update the kernel's copy, and those from before the newest attributes.
    replies: Unprocessed,
    outdated: Unprocessed,
    /// The kernel has them, and no older access list.
    is_settled: bool,
    /// The kernel may cache them. This is the end of the lease under which it got them.
    pub granted: Option<Instant>,
    accepted: Accepted,
    /// The kernel's size is at least this. It is below the accepted one after a reply that may have been discarded.
    least_size: u64,
    /// And at most this, also after the replies in flight.
    most_size: u64,
    /// The reply to the [refresher](super::refresher), while it is at work.
    pub refreshing: Option<Attributes>,
    /// Somebody else has changed the mode or the owner since the kernel first got the inode.
    pub has_new_permissions: bool,
    /// A notification that raises the size is being sent.
    pub is_extending: bool,
    /// No cached page is older than this version. `None`: there are no pages.
    pages: Option<LogIndex>,
    pub readers: Readers,
    /// Replies and notifications that make the kernel discard the replies in flight.
    overtaking: Unprocessed,
    /// Replies that the kernel must not discard.
    pub protected: Unprocessed,
    /// The last reply that the kernel takes even after newer ones. The kernel locks the inode for such a request.
    forced: Unprocessed,
    /// The size in that reply.
    forced_size: u64,
    /// Replies after which the kernel clears a range of the cached pages, whatever they contain by then.
    clearing: Unprocessed,
    /// Replies after which the kernel lowers the number of links.
    pub unlinking: Unprocessed,
    /// Held while the kernel is being updated, and while a link is being removed.
    pub turn: Arc<tokio::sync::Mutex<()>>,
}

/// The attributes on which the kernel bases its own decisions.
#[derive(Clone, Copy)]
struct Accepted {
    permissions: (u32, u32, u32),
    nlink: u32,
    size: u64,
}

/// The thread that waits for a reply.
#[derive(Clone, Copy)]
pub struct Asker {
    /// 0: unknown.
    pub tid: u32,
    pub arrived: Instant,
}

/// What the kernel is about to do with the attributes that it asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// `stat`, a lookup, or a check of permissions.
    Unknown,
    SeekEnd,
    /// Read cached pages, or seek to the end.
    ReadPages,
}

/// Replies that their threads may not have processed yet.
#[derive(Clone, Copy, Default)]
pub struct Unprocessed {
    until: Option<Instant>,
    /// The thread that has got all of them; 0: several, or an unknown one.
    tid: u32,
}

/// What a notification must tell the kernel about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Update {
    /// Drop the pages from this offset on.
    pub drop_from: Option<u64>,
    /// The last of them may end in zeros, so wait for its [readers](super::readers).
    pub awaits_readers: bool,
    /// Discard the replies in flight, even if the kernel has no pages and a larger size.
    pub discards: bool,
    /// Then raise the size to this.
    pub extend_to: Option<u64>,
}

impl KernelInodes {
    pub fn new(root: Arc<Root>) -> Arc<KernelInodes> {
        Arc::new(KernelInodes { root, inodes: Mutex::default() })
    }

    /// Record attributes that the kernel is about to get. It must already know the inode, or a lookup of it must be
    /// counted.
    pub fn learn<T>(&self, found: &Attributes, then: impl FnOnce(&mut KernelInode) -> T) -> T {
        let mut inodes = self.inodes.lock();
        let inode = inodes.entry(found.ino).or_insert_with(|| Box::new(KernelInode::new(found)));
        inode.learn(found);
        then(inode)
    }

    /// `None`: the kernel does not know the inode.
    pub fn with<T>(&self, ino: Ino, then: impl FnOnce(&mut KernelInode) -> T) -> Option<T> {
        self.inodes.lock().get_mut(&ino).map(|inode| then(inode))
    }

    pub fn forget(&self, ino: Ino) {
        if ino != self.root.ino() {
            self.inodes.lock().remove(&ino);
        }
    }
}

impl KernelInode {
    fn new(found: &Attributes) -> KernelInode {
        KernelInode {
            newest: *found,
            sent: None,
            replies: Unprocessed::default(),
            outdated: Unprocessed::default(),
            is_settled: false,
            granted: None,
            accepted: Accepted::of(found),
            least_size: Accepted::of(found).size,
            most_size: Accepted::of(found).size,
            refreshing: None,
            has_new_permissions: false,
            is_extending: false,
            pages: None,
            readers: Readers::default(),
            overtaking: Unprocessed::default(),
            protected: Unprocessed::default(),
            forced: Unprocessed::default(),
            forced_size: 0,
            clearing: Unprocessed::default(),
            unlinking: Unprocessed::default(),
            turn: Arc::default(),
        }
    }

    pub fn learn(&mut self, found: &Attributes) {
        if found.change >= self.newest.change && *found != self.newest {
            (self.newest, self.sent, self.is_settled) = (*found, None, false);
            self.outdated = self.replies;
        }
    }

    /// A reply contains these attributes. Returns whether the kernel has settled on them. `drops_acls`: the kernel
    /// dropped its access lists before the request, which it does not always do for a lookup.
    pub fn settle(&mut self, replied: &Attributes, drops_acls: bool, asker: Asker) -> bool {
        if *replied != self.newest {
            return false;
        }
        if self.outdated.until(asker).or(self.overtaking.until(asker)).is_none() && !self.needs_reply() {
            let sent = *self.sent.get_or_insert_with(Instant::now);
            self.is_settled |= drops_acls && asker.arrived >= sent + SETTLE_TIME;
        }
        if self.is_settled {
            self.most_size = self.accepted.size;
        }
        self.is_settled && !self.has_outdated_pages()
    }

    /// The kernel may cache the attributes until this time. Threads then read pages without a request.
    pub fn note_grant(&mut self, lease_end: Instant) {
        self.granted = Some(lease_end);
        self.readers.note(0);
    }

    pub fn note_page_read(&mut self, asker: Asker) {
        self.pages.get_or_insert(self.newest.version);
        self.readers.note(asker.tid);
        if self.clearing.until(asker).is_some() {
            self.note_lost_pages();
        }
    }

    /// This thread is about to get the reply to a request that has made a hole. Until it has processed that, no page
    /// counts as current.
    pub fn note_hole(&mut self, tid: u32) {
        self.clearing.add(tid, Instant::now() + CLEAR_TIME);
        if self.has_pages() {
            self.note_lost_pages();
        }
    }

    /// The reply to a read of pages is about to end at this offset, which the kernel takes for the end of the file.
    /// `false`: the file has grown beyond it since this version.
    pub fn note_short_read(&mut self, end: u64, version: LogIndex, asker: Asker) -> bool {
        if end < self.accepted.size {
            self.least_size = self.least_size.min(end);
            self.replies.add(asker.tid, Instant::now() + LATE_TIME);
        }
        version >= self.newest.version || end >= self.newest.size
    }

    /// The kernel may have pages with bytes that the file does not have.
    pub fn note_lost_pages(&mut self) {
        self.pages = Some(LogIndex(0));
    }

    /// Whether the kernel may still have older permissions than the newest ones.
    pub fn is_in_doubt(&self) -> bool {
        self.has_new_permissions && !self.is_settled
    }

    pub fn has_pages(&self) -> bool {
        self.pages.is_some()
    }

    pub fn has_outdated_pages(&self) -> bool {
        self.pages.is_some_and(|version| version < self.newest.version)
    }

    /// Whether the kernel lacks something that no notification can tell it.
    fn needs_reply(&self) -> bool {
        let (old, new) = (self.accepted, Accepted::of(&self.newest));
        old.permissions != new.permissions || old.nlink != new.nlink || old.size > new.size
    }

    /// The notification that must precede a reply with the newest attributes.
    pub fn update(&self, asker: Asker, is_open: bool, purpose: Purpose) -> Option<Update> {
        let size = Accepted::of(&self.newest).size;
        // A reply with a new size drops the pages too, unless a reply to another thread makes the kernel discard it.
        let leaves_no_old_pages =
            !self.has_outdated_pages() || (size != self.accepted.size && self.replies.until(asker).is_none());
        // A notification would make the kernel discard the reply.
        let is_reply_enough = match purpose {
            Purpose::Unknown => self.needs_reply() && leaves_no_old_pages,
            Purpose::SeekEnd => size < self.accepted.size,
            Purpose::ReadPages => size < self.accepted.size && leaves_no_old_pages,
        };
        let has_grown = is_open && size > self.least_size;
        // The kernel may yet take another thread's reply with a smaller size, and discard this one.
        let discards = has_grown && self.outdated.until(asker).is_some();
        let may_seem_shorter = discards && size < self.accepted.size;
        // A seek needs no pages, so a notification helps it only by raising the size.
        let is_overtaken = self.overtaking.until(asker).is_some() && (has_grown || purpose != Purpose::SeekEnd);
        if is_reply_enough && !may_seem_shorter && !is_overtaken {
            return None;
        }
        let drop_from = self.has_outdated_pages().then_some(0);
        let is_needed = drop_from.is_some() || has_grown;
        let awaits_readers = drop_from.is_some();
        is_needed.then_some(Update { drop_from, awaits_readers, discards, extend_to: Some(size) })
    }

    /// The notification that drops the pages from this offset on, if there are any.
    pub fn drop_pages(&self, from: u64) -> Option<Update> {
        self.has_pages().then_some(Update {
            drop_from: Some(from),
            awaits_readers: true,
            discards: false,
            extend_to: None,
        })
    }

    /// The notification that must precede the reply to a change, after which the kernel takes the file to have at least
    /// this size. The page at the former end has zeros in place of what others have appended since. Any end may lie
    /// within a page, because the kernel chooses their sizes.
    pub fn update_before_growth(&self, size: u64) -> Option<Update> {
        let end = self.accepted.size;
        self.drop_pages(end).filter(|_| size > end)
    }

    /// This notification is about to be sent.
    pub fn note_update(&mut self, update: Update, asker: Asker) {
        if update.drop_from == Some(0) {
            self.pages = None;
        }
        self.note_change(update.extend_to.unwrap_or(0), asker);
    }

    /// The kernel is about to discard the replies in flight, and to take the file to have at least this size.
    pub fn note_change(&mut self, size: u64, asker: Asker) {
        self.accepted.size = self.accepted.size.max(size);
        self.least_size = self.least_size.max(size);
        self.most_size = self.most_size.max(size);
        self.overtaking.add(asker.tid, Instant::now() + PROCESS_TIME);
        self.replies.add(asker.tid, Instant::now() + LATE_TIME);
    }

    /// The kernel is about to take these attributes.
    fn accept(&mut self, replied: &Attributes) {
        self.accepted = Accepted::of(replied);
        self.least_size = self.accepted.size;
    }

    /// This thread gets the reply to a truncation, after which the kernel discards all others in flight.
    pub fn note_truncation(&mut self, changed: &Attributes, tid: u32) {
        self.accept(changed);
        (self.most_size, self.forced_size, self.refreshing) = (changed.size, changed.size, None);
        self.note_forced(tid, PROCESS_TIME);
    }

    /// Whether the kernel may have, or may yet take, a larger size than the newest one.
    pub fn may_seem_longer(&self) -> bool {
        self.most_size > Accepted::of(&self.newest).size
    }

    /// Whether a reply to another thread, which the kernel never discards, may still bring a larger size back.
    pub fn would_lose_shrinking(&self, asker: Asker) -> bool {
        self.forced_size > self.newest.size && self.awaits_forced(asker)
    }

    /// When other threads will have processed the replies after which the kernel changes its copy by itself.
    pub fn changes_until(&self, asker: Asker) -> Option<Instant> {
        self.overtaking.until(asker).max(self.unlinking.until(asker))
    }

    /// The refresher is about to bring the kernel the newest attributes. Returns whether the pages must be dropped
    /// first.
    pub fn begin_refresh(&mut self) -> bool {
        let new = Accepted::of(&self.newest);
        self.refreshing = Some(self.newest);
        self.has_new_permissions |= self.accepted.permissions != new.permissions;
        self.least_size = self.least_size.min(new.size);
        self.pages.take_if(|version| *version < self.newest.version).is_some()
    }

    pub fn end_refresh(&mut self, is_taken: bool, asker: Asker) {
        let Some(replied) = self.refreshing.take().filter(|_| is_taken) else {
            // The refresher may still process a reply.
            return self.note_change(0, Asker { tid: 0, ..asker });
        };
        self.accept(&replied);
        self.most_size = if self.awaits_forced(asker) { self.forced_size } else { 0 };
        self.note_change(replied.size, asker);
        // The reply to an append would bring back the size at which it began.
        self.protected.add(asker.tid, Instant::now() + PROCESS_TIME);
    }

    /// The newest attributes are about to be sent in a reply that the kernel never discards. Returns the notification
    /// that must precede it. `found`: those that the request has found.
    pub fn force(&mut self, found: &Attributes, asker: Asker, is_open: bool) -> Option<Update> {
        let (newest, new) = (self.newest, Accepted::of(&self.newest));
        let update = self.update(asker, is_open, Purpose::SeekEnd).filter(|_| new.size > self.least_size);
        let update = update.or(self.update_before_growth(new.size));
        update.inspect(|update| self.note_update(*update, asker));
        self.note_change(new.size, asker);
        self.has_new_permissions |= Accepted::of(found).permissions != new.permissions;
        self.accept(&newest);
        self.forced_size = new.size;
        self.note_forced(asker.tid, LATE_TIME);
        update
    }

    /// This thread gets a reply that the kernel never discards, and is given this time to process it.
    pub fn note_forced(&mut self, tid: u32, time: Duration) {
        self.forced = Unprocessed { until: Some(Instant::now() + time), tid };
    }

    /// This thread has processed its replies.
    pub fn end_forced(&mut self, tid: u32) {
        self.forced.until.take_if(|_| self.forced.tid == tid);
    }

    /// Whether a reply to another thread may still take back the newest size, if the kernel got that now.
    pub fn would_lose_growth(&self, asker: Asker) -> bool {
        Accepted::of(&self.newest).size > self.least_size && self.awaits_forced(asker)
    }

    fn awaits_forced(&self, asker: Asker) -> bool {
        let now = Instant::now();
        self.forced.until(asker).is_some_and(|until| until > now && now < asker.arrived + 2 * LATE_TIME)
    }

    /// A reply with the newest attributes is about to be sent. If the kernel needs it but may discard it, returns the
    /// time after which it will accept the reply to the asker's next request.
    pub fn note_reply(&mut self, asker: Asker, is_discarded: bool) -> Option<Instant> {
        self.replies.add(asker.tid, Instant::now() + LATE_TIME);
        let (newest, new) = (self.newest, Accepted::of(&self.newest));
        self.most_size = self.most_size.max(new.size);
        let needs_reply = self.needs_reply();
        let quiet = self.overtaking.until(asker).filter(|_| needs_reply);
        if needs_reply {
            self.has_new_permissions |= self.accepted.permissions != new.permissions;
            self.protected.add(asker.tid, Instant::now().max(quiet.unwrap_or(asker.arrived)) + PROCESS_TIME);
        }
        let least_size = self.least_size.min(new.size);
        let is_accepted = !needs_reply || (quiet.is_none() && !is_discarded);
        if is_accepted {
            self.accept(&newest);
        }
        // An older reply that is still unprocessed may make the kernel discard this one.
        if !is_accepted || self.outdated.until(asker).is_some() {
            self.least_size = least_size;
        }
        quiet
    }
}

impl Accepted {
    fn of(inode: &Attributes) -> Accepted {
        // The kernel does nothing with the size and the links of a directory, which change with each entry.
        let nlink = if inode.kind == FileKind::Directory { 0 } else { inode.nlink };
        let size = if inode.kind == FileKind::File { inode.size } else { 0 };
        Accepted { permissions: (inode.mode, inode.uid, inode.gid), nlink, size }
    }
}

impl Unprocessed {
    /// This thread gets a reply, and will have processed it by this time.
    pub fn add(&mut self, tid: u32, processed: Instant) {
        let is_alone = self.tid == tid || self.until.is_none_or(|until| until <= Instant::now());
        self.tid = if is_alone { tid } else { 0 };
        self.until = self.until.max(Some(processed));
    }

    /// `None`: all replies were processed when the asker's request arrived. A thread that asks has processed its own
    /// ones.
    pub fn until(&self, asker: Asker) -> Option<Instant> {
        self.until.filter(|until| *until > asker.arrived && (asker.tid == 0 || asker.tid != self.tid))
    }
}
