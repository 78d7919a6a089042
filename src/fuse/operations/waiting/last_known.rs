//! `stat`, `opendir` and `statfs`, which tools such as `df` call on a mount point. During an outage, they get the last
//! known answers. For `stat` and `opendir`, that applies only to the root of a mount.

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
    /// Fetch the last known answers once, in case an outage begins before any program has asked.
    pub async fn prepare_for_outage(self: Arc<Self>) {
        let Some(outage) = self.outage.clone() else { return };
        let root = self.root.ino();
        let arrived = Instant::now();
        let deadline = arrived + FOREVER;
        let call = Call { mounted: self, credentials: Credentials::default(), tid: UNKNOWN_THREAD, arrived, deadline };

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
        // `current_ino` needs the cluster, so `last_known` uses the directory that was the root last.
        let current = async { self.get_attributes(self.current_ino(inode).await?, handle).await };
        let last_known = async |outage: &Outage| {
            let attributes = self.last_known_mount_root(outage, inode).await.ok_or(KeepWaiting)?;
            self.mark_unchecked(outage, attributes.ino)?;
            Ok(Reported { attributes, caller: self.caller() })
        };
        self.current_or_substitute(current, last_known).await
    }

    /// If the kernel may have checked the open with the last known permissions, each listing through the handle checks
    /// them again.
    pub async fn open_directory(&self, inode: INodeNo) -> Result<Opened, Errno> {
        let last_known = async |outage: &Outage| {
            let attributes = self.last_known_mount_root(outage, inode).await.ok_or(KeepWaiting)?;
            let open = self.handles().open(attributes.ino).ok_or(KeepWaiting)?;
            Ok(Opened { attributes, flags: libc::O_RDONLY, open, tid: self.tid, is_unchecked: true })
        };
        let current = async {
            let opened = self.open_checked(self.ino(inode), libc::O_RDONLY).await?;
            // The outage may have ended only after the kernel had checked this open.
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
        let last_known = async |outage: &Outage| {
            let of_root = || outage.last_capacity(self.mounted.root.ino());
            outage.last_capacity(ino).or_else(of_root).ok_or(KeepWaiting)
        };
        self.current_or_substitute(current, last_known).await
    }

    /// `None` unless the inode is the root of this mount, or of a bind mount in the caller's namespace.
    async fn last_known_mount_root(&self, outage: &Outage, inode: INodeNo) -> Option<Attributes> {
        let ino = self.ino(inode);
        let newest = || self.inodes().with(ino, |inode| inode.newest);
        if inode == INodeNo::ROOT {
            return newest().or(outage.first_root());
        }

        let tid = self.tid;
        let device = self.mounted.device;
        let is_mounted = tokio::task::spawn_blocking(move || mounts::has_mounted(tid, device, ino)).await.ok()?;
        newest().filter(|found| is_mounted && found.kind == FileKind::Directory)
    }
}
