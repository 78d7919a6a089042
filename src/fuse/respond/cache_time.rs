//! Decides for how long the kernel may cache the attributes in a reply.
//!
//! The kernel may cache them while they stay valid in the proxy's cache. But it may discard the reply, and keep its
//! older copy. So it may cache only attributes that it certainly has already: [settled or
//! steady](crate::kernel_cache::inode) ones.

use crate::kernel_cache::inode::Caller;
use crate::mounted::Mounted;
use crate::operations::contents::Reported;
use crate::operations::xattrs::lists_acl;
use keelfs_fs::{Answer, Attributes, FileKind, Ino, Query};
use std::time::Duration;

/// Attributes in a snapshot never change, but the snapshot may be deleted.
const SNAPSHOT_TIME: Duration = Duration::from_secs(1);

#[derive(PartialEq, Eq)]
enum KernelCopy {
    /// The attributes are settled or steady.
    Current,
    Uncertain,
}

impl Mounted {
    /// Call `send` with the cache time of the `reported` attributes, which answer `query`.
    pub(super) fn send_with_cache_time(&self, query: &Query, reported: &Reported, send: impl FnOnce(Duration)) {
        let Reported { attributes, caller } = reported;
        let ino = attributes.ino;
        let kernel_copy = self.record_reply(query, attributes, *caller);

        // The attributes in a snapshot never change, but those of `.snapshots` can.
        if let Some(alias) = self.files.handles().alias(ino) {
            return send(if alias.is_snapshots_directory() { Duration::ZERO } else { SNAPSHOT_TIME });
        }

        let may_cache = kernel_copy == KernelCopy::Current && !self.kernel_must_ask_each_time(ino);

        // `held` blocks invalidations until the reply is sent. Otherwise an invalidation could reach the kernel before
        // the reply, and the kernel would then cache outdated attributes.
        let held = if may_cache { self.proxy.hold_attributes(ino) } else { None };
        let time = match held.as_ref().and_then(|held| held.validity(query, attributes)) {
            Some(validity) => self.kernel.grant_attributes(ino, &validity),
            None => Duration::ZERO,
        };
        send(time);
    }

    fn record_reply(&self, query: &Query, attributes: &Attributes, caller: Caller) -> KernelCopy {
        let ino = attributes.ino;
        if !self.kernel.directory_nodes().has_one_stable_node(ino) {
            return KernelCopy::Uncertain;
        }

        let drops_acls = !matches!(query, Query::Lookup { .. });
        let is_settled = self.kernel.inodes().with(ino, |inode| inode.settle(attributes, drops_acls, caller));
        if is_settled == Some(true) || self.is_steady(attributes, caller) {
            KernelCopy::Current
        } else {
            KernelCopy::Uncertain
        }
    }

    fn kernel_must_ask_each_time(&self, ino: Ino) -> bool {
        // Only that request lets a read from cached pages fail once the file's lock is lost.
        let is_locked_with_pages = self.uses_page_cache(ino) && self.locks.is_locked(ino);
        // The request makes the mount check whether another directory has taken the root's path.
        is_locked_with_pages || self.root.is_followed(ino)
    }

    fn is_steady(&self, attributes: &Attributes, caller: Caller) -> bool {
        let ino = attributes.ino;
        // The calls of the replay process change the attributes in the kernel.
        if self.options.notify {
            return false;
        }
        // The mount learns of the readers of cached pages only from their requests for the attributes.
        if attributes.kind == FileKind::File && self.uses_page_cache(ino) {
            return false;
        }

        // No attribute shows whether the kernel's copy of an ACL is current.
        let xattrs = self.proxy.cached(&Query::ListXattrs { ino });
        let lacks_acl = matches!(xattrs, Some(Ok(Answer::Bytes(names))) if !lists_acl(&names));
        lacks_acl && self.kernel.inodes().with(ino, |inode| inode.is_steady(attributes, caller)) == Some(true)
    }
}
