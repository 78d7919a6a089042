//! [`KernelInode`]: the mount's record of what the kernel has of one inode. The other files of the [parent
//! module](super) add most of its methods.

use super::replies::{Replies, Unprocessed};
use crate::kernel_cache::readers::Readers;
use crate::kernel_cache::shared_names::SharedNames;
use keelfs_fs::{Attributes, FileKind, LogIndex, Timestamp};
use std::sync::Arc;
use std::time::Instant;

#[cfg_attr(test, derive(Clone))]
pub struct KernelInode {
    /// The newest attributes that the mount has seen. It never replies with older ones.
    pub newest: Attributes,
    /// The attributes that the mount expects in the copy: those of the last reply that it counts as accepted, with the
    /// size raised by later writes and notifications. This is a best guess; `size` has the bounds.
    pub(super) accepted: DecisiveAttributes,
    /// Another client has changed the mode or the owner since the kernel first got the inode.
    pub has_new_permissions: bool,
    pub size: Size,
    pub pages: Pages,
    pub caching: Caching,
    pub replies: Replies,
    pub(super) name: NameUse,
    /// The *update lock*. Held while the mount sends notifications about the inode, and while it removes one of several
    /// hard links.
    pub lock: Arc<tokio::sync::Mutex<()>>,
    /// Set by [`KernelInode::at`].
    pub(super) now: Instant,
}

/// Which size the kernel's copy may have.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Size {
    /// The kernel's size is at least this.
    pub(super) lower_bound: u64,
    /// The kernel's size is at most this, also after the replies in flight.
    pub(super) upper_bound: u64,
    /// The size in the last unconditional reply. While that reply is in flight, it can still put this size into the
    /// copy.
    pub(super) unconditional: u64,
    /// The attributes with which the mount replies to the [refresher](crate::kernel_cache::refresher), during a
    /// refresh.
    pub refreshing: Option<Attributes>,
    /// A notification that raises the size to this is being sent. 0: there is none.
    pub extending_to: u64,
    /// The number of running resizes.
    pub(super) resizes: u32,
}

/// What the kernel's page cache may have of the file.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Pages {
    /// No cached page is older than this version of the file. `None`: there are no pages.
    pub(super) oldest_version: Option<LogIndex>,
    pub(super) last_read: Option<Instant>,
    pub readers: Readers,
    /// The replies in flight to requests that have made a hole.
    pub(super) clearing: Unprocessed,
    /// Another client may have changed the file since the mount last dropped its pages in the background. This mount's
    /// own writes outdate the pages' version too, but the kernel applies those to the pages itself.
    pub(super) is_changed_by_other: bool,
}

/// Whether the kernel may cache the attributes, which means that it uses its copy without a request.
///
/// The copy must certainly be current for that, although the kernel may discard any single reply. So the mount first
/// needs an *undisturbed* reply: since its request arrived, no other thread had older attributes, a notification or the
/// reply to a write in flight. The mount then waits for [`SETTLE_TIME`](crate::kernel_cache::times::SETTLE_TIME), until
/// no older reply is in flight. Two outcomes of that wait permit caching:
///
/// * The attributes are *settled* if none of them has changed.
/// * They are *steady* if no decisive one has changed.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Caching {
    /// The time of the first undisturbed reply since any attribute has changed.
    pub(super) settle_wait_began: Option<Instant>,
    /// The attributes are [settled](KernelInode::settle), and the kernel has no older ACL.
    pub(super) is_settled: bool,
    /// The end of the lease under which the attributes were granted.
    pub granted_until: Option<Instant>,
    pub(super) steadiness: Steadiness,
    /// The time of the first undisturbed reply since `steadiness` was lowered.
    pub(super) steady_wait_began: Option<Instant>,
    /// The kernel has asked for the attributes, which proves that it has created its own inode. Until then, a
    /// notification may have no effect.
    pub(super) kernel_has_inode: bool,
    /// The number of the kernel's requests for an ACL that have found one, or that are still running.
    pub(super) acl_reads: u32,
}

/// Whether the kernel certainly has the newest decisive attributes, whichever replies it discards.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Steadiness {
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
    /// The hash of the parent and the name in the last lookup.
    pub(super) last_lookup: Option<u64>,
    /// When the inode was last renamed, or found under another name.
    pub(super) moved: Option<Instant>,
    /// `None`: no name was shared so far.
    pub(super) shared: Option<Box<SharedNames>>,
}

/// The *decisive* attributes: those on which the kernel bases its own decisions, such as permission checks and
/// `SEEK_END`.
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
    SeekEnd,
    /// Read cached pages, or seek to the end.
    ReadPages,
}

/// An *update*: the notifications that the mount must send about a file, usually before a reply. The steps are taken in
/// the order of the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Update {
    /// Drop the pages from this offset on.
    pub drop_from: Option<u64>,
    /// Wait for the [threads](crate::kernel_cache::readers) that may still be reading a dropped page.
    pub awaits_readers: bool,
    /// Make the kernel discard the replies in flight, even if no pages are dropped and the size does not rise.
    pub discards: bool,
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

    pub fn note_attributes(&mut self, found: &Attributes) {
        // Compare the ctime first: a change that write-behind has queued already has its time, but no log index yet.
        let is_older = (found.ctime, found.change) < (self.newest.ctime, self.newest.change);
        if is_older || *found == self.newest {
            return;
        }
        self.lower_steadiness_if_different(DecisiveAttributes::of(&self.newest), DecisiveAttributes::of(found));
        self.newest = *found;

        self.caching.settle_wait_began = None;
        self.caching.is_settled = false;
        // All replies that are in flight now were made before these attributes were known.
        self.replies.outdated = self.replies.all;
    }

    /// Let the cluster's next answer count as the newest. After a loss, the cluster has older attributes than this
    /// record.
    pub fn allow_older_attributes(&mut self) {
        self.newest.ctime = Timestamp::default();
    }

    /// 0 for anything but a file.
    pub(super) fn newest_size(&self) -> u64 {
        DecisiveAttributes::of(&self.newest).size
    }

    pub(super) fn has_shrunk(&self) -> bool {
        self.newest_size() < self.accepted.size
    }

    pub(super) fn needs_reply(&self) -> bool {
        let newest = DecisiveAttributes::of(&self.newest);
        self.has_shrunk() || !self.accepted.is_same_except_size(newest)
    }

    pub(super) fn accept(&mut self, replied: &Attributes) {
        self.accepted = DecisiveAttributes::of(replied);
        self.size.lower_bound = self.accepted.size;
        // `replied` may be older than the newest attributes.
        self.lower_steadiness_if_different(self.accepted, DecisiveAttributes::of(&self.newest));
    }
}

impl DecisiveAttributes {
    pub(super) fn of(inode: &Attributes) -> DecisiveAttributes {
        // The kernel decides nothing by the size of anything but a file, or by the link count of a directory.
        let nlink = if inode.kind == FileKind::Directory { 0 } else { inode.nlink };
        let size = if inode.kind == FileKind::File { inode.size } else { 0 };
        let permissions = Permissions { mode: inode.mode, uid: inode.uid, gid: inode.gid };
        DecisiveAttributes { permissions, nlink, size }
    }

    pub(super) fn is_same_except_size(self, other: DecisiveAttributes) -> bool {
        self.permissions == other.permissions && self.nlink == other.nlink
    }
}
