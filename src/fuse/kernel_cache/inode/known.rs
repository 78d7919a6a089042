//! What the mount knows of the kernel's copy.

use super::replies::{Replies, Unprocessed};
use crate::kernel_cache::readers::Readers;
use keelfs_fs::{Attributes, FileKind, LogIndex, Timestamp};
use std::sync::Arc;
use std::time::Instant;

#[cfg_attr(test, derive(Clone))]
pub struct KernelInode {
    /// The newest attributes that the mount has seen. It never replies with older ones.
    pub newest: Attributes,
    pub(super) accepted: DecisiveAttributes,
    /// Somebody else has changed the mode or the owner since the kernel first got the inode.
    pub has_new_permissions: bool,
    pub size: Size,
    pub pages: Pages,
    pub caching: Caching,
    pub replies: Replies,
    pub(super) name: NameUse,
    /// Held while the kernel is being updated, and while a link is being removed.
    pub lock: Arc<tokio::sync::Mutex<()>>,
    pub(super) now: Instant,
}

#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Size {
    /// The kernel's size is at least this. It is below the accepted one after a reply that may have been discarded.
    pub(super) lower_bound: u64,
    /// And at most this, also after the replies in flight.
    pub(super) upper_bound: u64,
    /// The size in the last reply that the kernel never discards.
    pub(super) unconditional: u64,
    /// The reply to the [refresher](crate::kernel_cache::refresher), while it is at work.
    pub refreshing: Option<Attributes>,
    /// A notification that raises the size is being sent.
    pub is_extending: bool,
    /// The [resizes](KernelInode::begin_resize) that await their reply.
    pub(super) resizes: u32,
}

#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Pages {
    /// No cached page is older. `None`: there are no pages.
    pub(super) version: Option<LogIndex>,
    pub(super) last_read: Option<Instant>,
    pub readers: Readers,
    /// Replies after which the kernel clears a range of the cached pages, whatever they contain by then.
    pub(super) clearing: Unprocessed,
}

/// Whether the kernel may cache the newest attributes.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Caching {
    /// When a reply with them was first sent that nothing can have invalidated.
    pub(super) sent: Option<Instant>,
    /// The kernel has them, and no older access list.
    pub(super) is_settled: bool,
    /// It may cache them. This is the end of the lease under which it got them.
    pub granted: Option<Instant>,
    pub(super) steadiness: Steadiness,
    /// As `sent`, but a change of the times alone does not count.
    pub(super) steady_sent: Option<Instant>,
    /// The kernel has asked for the attributes. Before, it may not have created the inode, and would miss a notification.
    pub(super) is_created: bool,
    /// The requests for an ACL that have found one, or still may.
    pub(super) acl_reads: u32,
}

/// Whether the kernel certainly has the newest [`DecisiveAttributes`] attributes, whichever replies it discards.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Steadiness {
    #[default]
    Steady,
    /// Only the size may be too small.
    Grown,
    Unsteady,
}

#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub(super) struct NameUse {
    /// Of the parent and the name in the last lookup.
    pub(super) hash: Option<u64>,
    pub(super) moved: Option<Instant>,
}

/// The attributes on which the kernel bases its own decisions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct DecisiveAttributes {
    pub(super) permissions: (u32, u32, u32),
    pub(super) nlink: u32,
    pub(super) size: u64,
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

/// What a notification must tell the kernel about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Update {
    /// Drop the pages from this offset on.
    pub drop_from: Option<u64>,
    /// The last of them may end in zeros, so wait for its [readers](crate::kernel_cache::readers).
    pub awaits_readers: bool,
    /// Discard the replies in flight, even if the kernel has no pages and a larger size.
    pub discards: bool,
    /// Then raise the size to this.
    pub extend_to: Option<u64>,
}

impl KernelInode {
    pub fn new(found: &Attributes, now: Instant) -> KernelInode {
        let (accepted, (pages, caching, replies, lock)) = (DecisiveAttributes::of(found), Default::default());
        let size = Size { lower_bound: accepted.size, upper_bound: accepted.size, ..Size::default() };
        KernelInode {
            newest: *found,
            accepted,
            has_new_permissions: false,
            size,
            pages,
            caching,
            replies,
            name: NameUse::default(),
            lock,
            now,
        }
    }

    /// The following calls happen at this time.
    pub fn at(&mut self, now: Instant) -> &mut KernelInode {
        self.now = now;
        self
    }

    pub fn learn(&mut self, found: &Attributes) {
        // A queued change has its time, but no index yet.
        if (found.ctime, found.change) >= (self.newest.ctime, self.newest.change) && *found != self.newest {
            self.note_difference(DecisiveAttributes::of(&self.newest), DecisiveAttributes::of(found));
            (self.newest, self.caching.sent, self.caching.is_settled) = (*found, None, false);
            self.replies.outdated = self.replies.all;
        }
    }

    /// Queued changes are lost, so the next attributes count as the newest ones, whatever their time.
    pub fn note_lost_changes(&mut self) {
        self.newest.ctime = Timestamp::default();
    }

    /// Whether the kernel lacks something that no notification can tell it.
    pub(super) fn needs_reply(&self) -> bool {
        let (old, new) = (self.accepted, DecisiveAttributes::of(&self.newest));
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
        DecisiveAttributes { permissions: (inode.mode, inode.uid, inode.gid), nlink, size }
    }
}
