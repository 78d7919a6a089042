//! The mount option `hard`: during an *outage*, when the majority is lost, calls wait until it is back.
//!
//! Two kinds of calls must not wait:
//!
//! * `df` must answer meanwhile, and so must `ls -l` of the directory above the mount. Both examine the mount point. So
//!   during an outage, requests about the root of the mount, or of a bind mount of it, get the *last known* answers
//!   instead of *current* ones. But the kernel also checks permissions with those attributes, and the permissions may
//!   have changed since. So the mount marks the caller as *unchecked* in that directory. The caller's next lookup,
//!   listing or read of an extended attribute there waits for the majority, and checks the permissions again.
//! * A killed process must be able to end meanwhile, although its exit normally waits until its locks are released and
//!   its mapped pages are written back.
//!
//! [`Call::or_in_outage`] implements both: it races the normal work of a request against a substitute result.

use super::call::{Call, typed};
use super::contents::Reported;
use super::names::Opened;
use super::permissions::ACCESS_LIST;
use crate::abi::errno::{CallKind, of_failure};
use crate::callers::UNKNOWN_THREAD;
use crate::callers::mounts;
use crate::callers::rights::READ;
use crate::mounted::Mounted;
use crate::outage::{Outage, RootXattr};
use bytes::Bytes;
use fuser::{Errno, INodeNo};
use keelfs_base::proc;
use keelfs_fs::{Attributes, Credentials, FileKind, Ino, Space};
use keelfs_proxy::{Capacity, ask};
use std::ffi::OsStr;
use std::future::pending;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, sleep_until};

/// This bit of a directory's handle means that it was opened with the last known permissions.
pub const UNCHECKED: u64 = 1 << 60;
/// The deadline of a call that has none: in effect, as long as the mount exists.
pub const FOREVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// When a call has taken this long, the mount checks whether the majority is lost.
const SUSPICION_TIME: Duration = Duration::from_secs(1);
/// Even during an outage, a call waits this long for a current answer before it gets the last known one, unless its
/// thread has just got such an answer. That is longer than `keelfs doctor` waits for a mount, so that the mount does
/// not look healthy to it.
const CURRENT_TIME: Duration = Duration::from_secs(3);
/// How often a request checks whether the processes that wait for it are ending.
const EXIT_POLL: Duration = Duration::from_millis(500);
/// The extended attributes of the root that the mount remembers, because `ls -l` reads them. The kernel also reads the
/// ACL before it lets a user other than the owner open the mount point.
const REMEMBERED_XATTRS: [&str; 3] = [ACCESS_LIST, "system.posix_acl_default", "security.selinux"];

impl Mounted {
    /// Run the work of a request, and notice if it waits for a lost majority.
    pub async fn watch_for_outage<T>(&self, work: impl Future<Output = T>) -> T {
        let Some(outage) = &self.outage else { return work.await };
        let suspect = async {
            loop {
                sleep(SUSPICION_TIME).await;
                outage.suspect(&self.proxy);
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = suspect => never,
        }
    }

    /// Fetch the root's attributes and the capacity once, so that there are last known answers even if an outage begins
    /// before any program has asked.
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
        let current = async { self.get_attributes(self.current_ino(inode).await?, handle).await };
        let last_known = async |outage: &Outage| {
            let attributes = self.last_known_mount_root(outage, inode).await?;
            let will_be_checked = self.note_unchecked(outage, attributes.ino);
            will_be_checked.then(|| Reported { attributes, caller: self.caller() })
        };
        self.or_in_outage(current, last_known).await
    }

    /// `opendir`. If the kernel may have checked the open with the last known permissions, the handle is marked as
    /// unchecked, and each listing through it checks them again.
    pub async fn open_directory(&self, inode: INodeNo) -> Result<Opened, Errno> {
        let last_known = async |outage: &Outage| {
            let attributes = self.last_known_mount_root(outage, inode).await?;
            let open = self.handles().open(attributes.ino)?;
            Some(Opened { attributes, flags: 0, open, tid: self.tid, is_unchecked: true })
        };
        let current = async {
            let opened = self.open_checked(self.ino(inode), 0).await?;
            // The cluster has answered, but the outage may have ended only after the kernel had checked this open with
            // last known attributes. The caller is then marked as unchecked, and that mark passes to the handle.
            Ok(Opened { is_unchecked: self.take_unchecked(self.ino(inode)), ..opened })
        };
        self.or_in_outage(current, last_known).await
    }

    pub async fn get_xattr(&self, inode: INodeNo, name: &OsStr) -> Result<Bytes, Errno> {
        let ino = self.ino(inode);
        // Reading `user.*` needs the permission to read the inode, which the kernel may have checked with old
        // attributes.
        if name.as_bytes().starts_with(b"user.") {
            let is_unchecked = self.take_unchecked(ino);
            if is_unchecked {
                Box::pin(self.check_current_access(ino, READ)).await?;
            }
        }
        match REMEMBERED_XATTRS.into_iter().find(|remembered| name == *remembered) {
            Some(name) => self.remembered_xattr(inode, RootXattr::Value(name)).await,
            None => self.xattr(ino, name).await,
        }
    }

    pub async fn list_xattrs(&self, inode: INodeNo) -> Result<Bytes, Errno> {
        Ok(self.visible_xattr_names(&self.remembered_xattr(inode, RootXattr::Names).await?))
    }

    /// Read an attribute or the list of names. For the root, the answer is remembered, and repeated during an outage.
    async fn remembered_xattr(&self, inode: INodeNo, asked: RootXattr) -> Result<Bytes, Errno> {
        let ino = self.ino(inode);
        let Some(outage) = self.mounted.outage.as_ref().filter(|_| inode == INodeNo::ROOT) else {
            return self.current_xattr(ino, asked).await;
        };
        // An error such as "no such attribute" is an answer to remember too. So both futures yield the whole `Result`
        // as their value.
        let current = async {
            let answer = self.current_xattr(ino, asked).await;
            outage.note_root_xattr(asked, &answer);
            Ok(answer)
        };
        let last_known = async |outage: &Outage| {
            let answer = outage.last_root_xattr(asked)?;
            let will_be_checked = self.note_unchecked(outage, ino);
            will_be_checked.then_some(answer)
        };
        Box::pin(self.or_in_outage(current, last_known)).await?
    }

    async fn current_xattr(&self, ino: Ino, asked: RootXattr) -> Result<Bytes, Errno> {
        match asked {
            RootXattr::Names => self.ask(ask::list_xattrs(ino)).await,
            RootXattr::Value(name) => self.xattr(ino, name.as_ref()).await,
        }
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
        let last_known =
            async |outage: &Outage| outage.last_capacity(ino).or_else(|| outage.last_capacity(self.mounted.root.ino()));
        self.or_in_outage(current, last_known).await
    }

    /// Wait until the locks that a close ends are `released`.
    ///
    /// If the close is part of the caller's exit, no signal could end this wait. So an exiting caller does not wait
    /// through an outage, and the release continues in the background.
    pub async fn await_release(&self, released: impl Future) -> Result<(), Errno> {
        let current = async {
            let released = tokio::time::timeout_at(self.deadline.into(), released).await;
            released.map(drop).or(Err(Errno::ETIMEDOUT))
        };
        let once_exiting = async |outage: &Outage| wait_for_outage_and(outage, || proc::is_exiting(self.tid)).await;
        self.or_in_outage(current, once_exiting).await
    }

    /// Wait until pages of this file are `written` back.
    ///
    /// An exiting process waits for its pages, and no signal ends that wait. During an outage, the mount gives up the
    /// pages in one case: the file is the shared index of an SQLite or LMDB database, which this mount has
    /// [claimed](crate::locks::claims) for itself, and all processes that have locked it are exiting. No data is lost
    /// then, because the next user builds the index anew.
    pub(super) async fn await_pages(
        &self,
        ino: Ino,
        written: impl Future<Output = Result<(), Errno>>,
    ) -> Result<(), Errno> {
        let is_abandoned = || {
            let lockers = self.mounted.fencing.lockers(ino);
            let is_claimed = self.mounted.locks.claim_session(ino).is_some();
            // If no locker is known, nothing shows that the users of the pages are exiting.
            is_claimed && !lockers.is_empty() && lockers.into_iter().all(proc::is_ending)
        };
        self.or_in_outage(written, async |outage: &Outage| wait_for_outage_and(outage, is_abandoned).await).await
    }

    /// Mark the caller as unchecked in this directory. The superuser needs no mark. Returns `false` if there is no
    /// space for the mark, so that the caller must not get the last known permissions.
    fn note_unchecked(&self, outage: &Outage, directory: Ino) -> bool {
        self.credentials.uid == 0 || outage.note_unchecked(directory, self.tid)
    }

    /// Remove the caller's mark. Returns whether the kernel may have checked this call with the last known permissions.
    /// The outage may be over by now.
    pub(super) fn take_unchecked(&self, directory: Ino) -> bool {
        let Some(outage) = &self.mounted.outage else { return false };
        outage.take_unchecked(directory, self.tid)
    }

    /// Wait for the `current` result. If there is an outage meanwhile, return the result of `substitute` instead. If
    /// that is `None`, keep waiting for the current result.
    async fn or_in_outage<T>(
        &self,
        current: impl Future<Output = Result<T, Errno>>,
        substitute: impl AsyncFnOnce(&Outage) -> Option<T>,
    ) -> Result<T, Errno> {
        let Some(outage) = &self.mounted.outage else { return current.await };
        let during_outage = async {
            // A command such as `df` makes several calls. Only its first one waits for a current answer.
            if !outage.has_just_answered(self.tid) {
                sleep_until((self.arrived + CURRENT_TIME).into()).await;
            }
            outage.begun().await;
            let Some(result) = substitute(outage).await else { return pending().await };
            outage.note_answered(self.tid);
            result
        };
        tokio::select! {
            biased;
            result = current => result,
            result = during_outage => Ok(result),
        }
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

/// The query for an extended attribute, or for the list of names.
fn question(asked: RootXattr, ino: Ino) -> ask::Ask<Bytes> {
    match asked {
        RootXattr::Names => ask::list_xattrs(ino),
        RootXattr::Value(name) => ask::xattr(ino, name.into()),
    }
}

/// Wait until there is an outage and the condition holds. The result is always `Some`, so that it can serve as the
/// substitute in [`Call::or_in_outage`].
async fn wait_for_outage_and(outage: &Outage, condition: impl Fn() -> bool) -> Option<()> {
    while !(outage.is_on() && condition()) {
        sleep(EXIT_POLL).await;
    }
    Some(())
}
