//! `stat`, `opendir` and `statfs`, which tools such as `df` call on a mount point.
//!
//! With the mount option `hard`, calls wait while the majority is lost, which is an [*outage*](super). So that those
//! tools do not hang, these three calls then get the last known answers. For `stat` and `opendir`, that applies only to
//! the root of a mount.
//!
//! Each call has two parts: `current` asks the cluster, and `last_known` runs only during an outage. If `last_known`
//! has no answer, it returns `KeepWaiting`, and the call goes on waiting for `current`.
//!
//! Last known attributes may have outdated permissions, by which the kernel then admits the caller. So the mount marks
//! such a caller as [*unchecked*](super::unchecked), and checks it again when the majority is back.

use super::substitute::{FOREVER, KeepWaiting};
use super::xattrs::{REMEMBERED_XATTRS, question};
use crate::abi::errno::{CallKind, of_failure};
use crate::callers::UNKNOWN_THREAD;
use crate::callers::mounts;
use crate::mounted::Mounted;
use crate::operations::call::{Call, typed};
use crate::operations::contents::Reported;
use crate::operations::names::Opened;
use crate::outage::{Outage, RootXattr};
use fuser::{Errno, INodeNo};
use keelfs_fs::{Attributes, Credentials, FileKind, Ino, Space};
use keelfs_proxy::{Capacity, ask};
use std::sync::Arc;
use std::time::Instant;

impl Mounted {
    /// Fetch the root's attributes, some of its extended attributes, and the capacity once, so that there are last
    /// known answers even if an outage begins before any program has asked.
    pub async fn prepare_for_outage(self: Arc<Self>) {
        let Some(outage) = self.outage.clone() else { return };
        let root = self.root.ino();
        let arrived = Instant::now();
        let deadline = arrived + FOREVER;
        let call = Call { mounted: self, credentials: Credentials::default(), tid: UNKNOWN_THREAD, arrived, deadline };

        // `peek` reads the state of the nearest node, however old it is, and so needs no majority.
        let attributes = call.proxy().peek(ask::attributes(root).query, call.deadline).await;
        if let Ok(attributes) = attributes.and_then(ask::typed) {
            outage.note_first_root(attributes);
        }
        for asked in REMEMBERED_XATTRS.map(RootXattr::Value).into_iter().chain([RootXattr::Names]) {
            let answer = call.proxy().peek(question(asked, root).query, call.deadline).await;
            let answer = answer.map_err(|failure| of_failure(&failure, CallKind::Query)).and_then(typed);
            outage.note_root_xattr(asked, &answer);
        }
        if let Ok(capacity) = call.capacity(root).await {
            outage.note_capacity(root, capacity);
        }
    }
}

impl Call {
    /// `getattr` and `statx`.
    pub async fn stat(&self, inode: INodeNo, handle: Option<u64>) -> Result<Reported, Errno> {
        // If the mount shows a subdirectory, `current_ino` looks up which directory is at that path by now. That needs
        // the cluster, so `last_known` uses the directory that was there last.
        let current = async { self.get_attributes(self.current_ino(inode).await?, handle).await };
        let last_known = async |outage: &Outage| {
            let attributes = self.last_known_mount_root(outage, inode).await.ok_or(KeepWaiting)?;
            self.mark_unchecked(outage, attributes.ino)?;
            Ok(Reported { attributes, caller: self.caller() })
        };
        self.current_or_substitute(current, last_known).await
    }

    /// `opendir`. If the kernel may have checked the open with the last known permissions, the handle is marked as
    /// unchecked, and each listing through it checks them again.
    pub async fn open_directory(&self, inode: INodeNo) -> Result<Opened, Errno> {
        let last_known = async |outage: &Outage| {
            let attributes = self.last_known_mount_root(outage, inode).await.ok_or(KeepWaiting)?;
            let open = self.handles().open(attributes.ino).ok_or(KeepWaiting)?;
            Ok(Opened { attributes, flags: libc::O_RDONLY, open, tid: self.tid, is_unchecked: true })
        };
        let current = async {
            let opened = self.open_checked(self.ino(inode), libc::O_RDONLY).await?;
            // The cluster has answered, but the outage may have ended only after the kernel had checked this open with
            // last known attributes. The caller is then marked as unchecked, and that mark passes to the handle.
            Ok(Opened { is_unchecked: self.take_unchecked(self.ino(inode)), ..opened })
        };
        self.current_or_substitute(current, last_known).await
    }

    pub async fn statfs(&self, ino: Ino) -> Result<(Capacity, Space), Errno> {
        let current = async {
            let capacity = self.capacity(ino).await?;
            if let Some(outage) = &self.mounted.outage {
                outage.note_capacity(ino, capacity);
            }
            Ok(capacity)
        };
        // Quotas make the answer depend on the inode. If none is remembered for this inode, use that of the root.
        let last_known = async |outage: &Outage| {
            let of_root = || outage.last_capacity(self.mounted.root.ino());
            outage.last_capacity(ino).or_else(of_root).ok_or(KeepWaiting)
        };
        self.current_or_substitute(current, last_known).await
    }

    /// The last known attributes of an inode that is the root of a mount: of this mount, or of a bind mount in the
    /// caller's namespace. `None` for other inodes.
    async fn last_known_mount_root(&self, outage: &Outage, inode: INodeNo) -> Option<Attributes> {
        let ino = self.ino(inode);
        let newest = || self.inodes().with(ino, |inode| inode.newest);
        if inode == INodeNo::ROOT {
            // If the mount has no record of the root yet, use the attributes that `prepare_for_outage` has fetched.
            return newest().or(outage.first_root());
        }

        let tid = self.tid;
        let device = self.mounted.device;
        let is_mounted = tokio::task::spawn_blocking(move || mounts::has_mounted(tid, device, ino)).await.ok()?;
        newest().filter(|found| is_mounted && found.kind == FileKind::Directory)
    }
}
