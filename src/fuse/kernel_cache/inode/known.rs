//! [`KernelInode`]: the mount's record of what the kernel has of one inode. The [parent module](super) explains the
//! kernel's *copy* of the attributes, and when the kernel *discards* a reply. The other files add the methods.

use super::replies::{Replies, Unprocessed};
use crate::kernel_cache::readers::Readers;
use keelfs_fs::{Attributes, FileKind, LogIndex, Timestamp};
use std::sync::Arc;
use std::time::Instant;

/// The attributes that an inode has in the cluster, and what the kernel has or may have instead.
#[cfg_attr(test, derive(Clone))]
pub struct KernelInode {
    /// The newest attributes that the mount has seen. It never replies with older ones.
    pub newest: Attributes,
    /// The attributes that the mount expects in the kernel's copy.
    pub(super) accepted: DecisiveAttributes,
    /// Somebody else has changed the mode or the owner since the kernel first got the inode.
    pub has_new_permissions: bool,
    pub size: Size,
    pub pages: Pages,
    pub caching: Caching,
    pub replies: Replies,
    /// Where lookups have found the inode.
    pub(super) name: NameUse,
    /// Held while the kernel is being updated, and while a link is being removed.
    pub lock: Arc<tokio::sync::Mutex<()>>,
    /// The current time, which [`KernelInode::at`] sets.
    pub(super) now: Instant,
}

/// Which size the kernel's copy may have.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Size {
    /// The kernel's size is at least this. It is below the accepted size after a reply that may have been discarded.
    pub(super) lower_bound: u64,
    /// The kernel's size is at most this, also after the replies in flight.
    pub(super) upper_bound: u64,
    /// The size in the last reply that the kernel never discards.
    pub(super) unconditional: u64,
    /// The attributes that the [refresher](crate::kernel_cache::refresher) gets as its reply, during a refresh.
    pub refreshing: Option<Attributes>,
    /// A notification that raises the size is being sent.
    pub is_extending: bool,
    /// The number of [resizes](KernelInode::begin_resize) that await their reply.
    pub(super) resizes: u32,
}

/// What the kernel's page cache may have of the file.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Pages {
    /// No cached page is older than this version of the file. `None`: there are no pages.
    pub(super) version: Option<LogIndex>,
    /// When the kernel has last asked for data to fill a page.
    pub(super) last_read: Option<Instant>,
    pub readers: Readers,
    /// Replies after which the kernel clears a range of the cached pages, whatever they contain by then.
    pub(super) clearing: Unprocessed,
}

/// Whether the kernel may cache the newest attributes.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Caching {
    /// When the first reply with the newest attributes was sent that the kernel cannot have discarded.
    pub(super) sent: Option<Instant>,
    /// The attributes are [settled](KernelInode::settle): the kernel has the newest ones, and no older ACL.
    pub(super) is_settled: bool,
    /// The kernel may cache the attributes. This is the end of the lease under which it got them.
    pub granted: Option<Instant>,
    pub(super) steadiness: Steadiness,
    /// As `sent`, but a change of the times alone does not reset it.
    pub(super) steady_sent: Option<Instant>,
    /// The kernel has asked for the attributes, so it has created its inode. Until then it may miss a notification.
    pub(super) is_created: bool,
    /// The number of requests for an ACL that have found one, or still may.
    pub(super) acl_reads: u32,
}

/// Whether the kernel certainly has the newest [`DecisiveAttributes`], whichever replies it discards.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Steadiness {
    /// The kernel has them all.
    #[default]
    Steady,
    /// The file has grown, so the kernel's size may be too small. The kernel has all other attributes.
    Grown,
    /// Any of them may be outdated in the kernel.
    Unsteady,
}

/// The name under which the kernel knows the inode.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub(super) struct NameUse {
    /// The hash of the parent and the name in the last lookup. `None`: there was no lookup yet.
    pub(super) hash: Option<u64>,
    /// When the inode was last renamed, or found under another name.
    pub(super) moved: Option<Instant>,
}

/// The attributes on which the kernel bases its own decisions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct DecisiveAttributes {
    pub(super) permissions: Permissions,
    pub(super) nlink: u32,
    pub(super) size: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Permissions {
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
}

/// What the kernel is about to do with the attributes that it asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// `stat`, a lookup, or a check of permissions.
    Unknown,
    /// Seek to the end of an open file.
    SeekEnd,
    /// Read cached pages, or seek to the end.
    ReadPages,
}

/// The notifications that the mount must send about a file. They are sent in the order of the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Update {
    /// Drop the pages from this offset on.
    pub drop_from: Option<u64>,
    /// The last dropped page may end in zeros, so wait for its [readers](crate::kernel_cache::readers).
    pub awaits_readers: bool,
    /// Make the kernel discard the replies in flight, even if no pages are dropped and the size does not rise.
    pub discards: bool,
    /// Then raise the size to this.
    pub extend_to: Option<u64>,
}

impl KernelInode {
    pub fn new(found: &Attributes, now: Instant) -> KernelInode {
        let accepted = DecisiveAttributes::of(found);
        KernelInode {
            newest: *found,
            accepted,
            has_new_permissions: false,
            size: Size { lower_bound: accepted.size, upper_bound: accepted.size, ..Size::default() },
            pages: Pages::default(),
            caching: Caching::default(),
            replies: Replies::default(),
            name: NameUse::default(),
            lock: Arc::default(),
            now,
        }
    }

    /// Set the time at which the following calls happen.
    pub fn at(&mut self, now: Instant) -> &mut KernelInode {
        self.now = now;
        self
    }

    /// Record attributes that the cluster has returned, unless they are older than the newest ones.
    pub fn learn(&mut self, found: &Attributes) {
        // The ctime comes first, because a change in the queue of write-behind has its time, but no log index yet.
        let is_older = (found.ctime, found.change) < (self.newest.ctime, self.newest.change);
        if is_older || *found == self.newest {
            return;
        }
        self.note_difference(DecisiveAttributes::of(&self.newest), DecisiveAttributes::of(found));
        self.newest = *found;
        self.caching.sent = None;
        self.caching.is_settled = false;
        self.replies.outdated = self.replies.all;
    }

    /// Queued changes are lost, so the next attributes count as the newest ones, whatever their time.
    pub fn note_lost_changes(&mut self) {
        self.newest.ctime = Timestamp::default();
    }

    /// Whether the kernel lacks something that only a reply can bring. A notification can raise the size, but cannot
    /// lower it, or set the permissions or the number of links.
    pub(super) fn needs_reply(&self) -> bool {
        let old = self.accepted;
        let new = DecisiveAttributes::of(&self.newest);
        old.permissions != new.permissions || old.nlink != new.nlink || old.size > new.size
    }

    /// The kernel is about to take these attributes.
    pub(super) fn accept(&mut self, replied: &Attributes) {
        self.accepted = DecisiveAttributes::of(replied);
        self.size.lower_bound = self.accepted.size;
        self.note_difference(self.accepted, DecisiveAttributes::of(&self.newest));
    }
}

impl DecisiveAttributes {
    pub(super) fn of(inode: &Attributes) -> DecisiveAttributes {
        // The kernel does nothing with the size and the links of a directory, which change with each entry.
        let nlink = if inode.kind == FileKind::Directory { 0 } else { inode.nlink };
        let size = if inode.kind == FileKind::File { inode.size } else { 0 };
        let permissions = Permissions { mode: inode.mode, uid: inode.uid, gid: inode.gid };
        DecisiveAttributes { permissions, nlink, size }
    }
}
