//! Decides for how long the kernel may cache the attributes in a reply.
//!
//! In the plain case, the kernel may cache them while they stay valid in the proxy's cache.
//!
//! But the kernel may silently discard the attributes in a reply, and keep its older copy. It does so if anything has
//! updated that copy since the request began, even a notification from the mount that only ends the caching. For
//! example, a reply has the new mode 600, but is discarded. The kernel's copy keeps 644, which must not be cached.
//!
//! So the kernel may cache only attributes that it certainly has already. The mount's
//! [record of the inode](crate::kernel_cache::inode) recognizes two such cases:
//!
//! * The attributes are *settled*: the kernel has had all of them for a while.
//! * They are *steady*: the kernel has the newest mode, owner, link count and size, though perhaps older times.

use crate::kernel_cache::inode::Caller;
use crate::mounted::Mounted;
use crate::operations::contents::Reported;
use crate::operations::xattrs::lists_acl;
use keelfs_fs::{Answer, Attributes, FileKind, Ino, Query};
use std::time::Duration;

/// How long the kernel may cache attributes in a snapshot. They never change, but the snapshot may be deleted.
const SNAPSHOT_TIME: Duration = Duration::from_secs(1);

/// What the mount knows about the kernel's copy of the attributes in a reply.
#[derive(PartialEq, Eq)]
enum KernelCopy {
    /// The attributes are settled or steady.
    Current,
    Uncertain,
}

impl Mounted {
    /// Decide for how long the kernel may cache the `reported` attributes, which answer `query`. Then call `send` with
    /// that time, to send the reply.
    pub(super) fn send_with_cache_time(&self, query: &Query, reported: &Reported, send: impl FnOnce(Duration)) {
        let Reported { attributes, caller } = reported;
        let ino = attributes.ino;
        let kernel_copy = self.record_reply(query, attributes, *caller);

        // An *alias* is the kernel's number for an inode in a snapshot, or for a directory `.snapshots`. The attributes
        // in a snapshot never change, but those of `.snapshots` can.
        if let Some(alias) = self.files.handles().alias(ino) {
            return send(if alias.is_snapshots_directory() { Duration::ZERO } else { SNAPSHOT_TIME });
        }

        let may_cache = kernel_copy == KernelCopy::Current && !self.kernel_must_ask_each_time(ino);

        // The kernel may cache the attributes only while they are valid in the proxy's cache. `held` blocks
        // invalidations until the reply is sent. Otherwise an invalidation could reach the kernel before the reply, and
        // the kernel would then cache outdated attributes.
        let held = if may_cache { self.proxy.hold_attributes(ino) } else { None };
        let time = match held.as_ref().and_then(|held| held.validity(query, attributes)) {
            Some(validity) => self.kernel.grant_attributes(ino, &validity),
            None => Duration::ZERO,
        };
        send(time);
    }

    /// Record that a reply has these attributes, and tell whether the kernel has them already.
    fn record_reply(&self, query: &Query, attributes: &Attributes, caller: Caller) -> KernelCopy {
        let ino = attributes.ino;
        // After another mount has moved a directory, the kernel may still have to move it in its own cache, or may know
        // it by several numbers (see `directory_nodes`). The attributes of such a directory are never cached.
        let is_moved_directory = !self.kernel.directory_nodes().has_one_stable_node(ino);
        if is_moved_directory {
            return KernelCopy::Uncertain;
        }

        // Only a request for the attributes themselves can make them settled, and a lookup cannot. The kernel drops the
        // inode's cached ACLs before such a request, but not before a lookup. So after a lookup, an outdated ACL could
        // stay cached along with the attributes.
        let drops_acls = !matches!(query, Query::Lookup { .. });
        let is_settled = self.kernel.inodes().with(ino, |inode| inode.settle(attributes, drops_acls, caller));
        if is_settled == Some(true) || self.is_steady(attributes, caller) {
            KernelCopy::Current
        } else {
            KernelCopy::Uncertain
        }
    }

    /// Whether the mount needs a request for the attributes before each use of this inode.
    fn kernel_must_ask_each_time(&self, ino: Ino) -> bool {
        // Only that request lets a read from cached pages fail once the file's lock is lost.
        let is_locked_with_pages = self.uses_page_cache(ino) && self.locks.is_locked(ino);
        // If the mount's root *follows* a path of the tree, the request makes the mount check whether another directory
        // has taken that path.
        is_locked_with_pages || self.root.is_followed(ino)
    }

    /// Whether the attributes are steady: the kernel certainly has the newest mode, owner, link count and size. It
    /// decides nothing by the times, so it may then cache the attributes although the times keep changing.
    fn is_steady(&self, attributes: &Attributes, caller: Caller) -> bool {
        let ino = attributes.ino;
        // With the option `notify`, the mount repeats the changes of other mounts as system calls, to raise inotify
        // events. Those calls change the attributes in the kernel.
        if self.options.notify {
            return false;
        }
        // When a file in the page cache changes, the mount must wait for the threads that may be reading its pages. It
        // learns of those threads only from their requests for the attributes, which caching would prevent.
        if attributes.kind == FileKind::File && self.uses_page_cache(ino) {
            return false;
        }

        // No attribute shows whether the kernel's copy of an ACL is current, so the inode must be known to have no ACL.
        let xattrs = self.proxy.cached(&Query::ListXattrs { ino });
        let lacks_acl = matches!(xattrs, Some(Ok(Answer::Bytes(names))) if !lists_acl(&names));
        lacks_acl && self.kernel.inodes().with(ino, |inode| inode.is_steady(attributes, caller)) == Some(true)
    }
}
