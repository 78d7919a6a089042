//! The mount option `hard`: during an *outage*, when the majority is lost, calls wait until it is back.
//!
//! Two kinds of calls must not wait:
//!
//! * `df` must answer meanwhile, and so must `ls -l` of the directory above the mount. Both examine the mount point. So
//!   during an outage, these requests get what the mount has last known. But the kernel uses the same attributes to
//!   check permissions, which may have changed. So the mount marks the caller as *unchecked* in that directory. Its
//!   next lookup, listing or read of an attribute checks the permissions again, once the majority is back.
//! * A killed process must end meanwhile, although its exit releases locks and writes pages back.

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
/// A call that takes so long makes the mount look for the majority.
const SUSPICION_TIME: Duration = Duration::from_secs(1);
/// The first call of a thread waits at least so long for a current answer. That is longer than `keelfs doctor` waits
/// for a mount, so an outage does not look healthy.
const CURRENT_TIME: Duration = Duration::from_secs(3);
/// How often a request checks whether the processes that wait for it are ending.
const EXIT_POLL: Duration = Duration::from_millis(500);
/// The attributes that `ls -l` reads. The kernel also needs the first before it lets another user open the mount point.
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

    /// Get the first answers for `df`, in case an outage begins before anybody has asked.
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
        let current = async { self.get_attributes(self.current_ino(inode).await?, handle).await };
        let last_known = async |outage: &Outage| {
            let attributes = self.last_known_mount_root(outage, inode).await?;
            let will_be_checked = self.note_unchecked(outage, attributes.ino);
            will_be_checked.then(|| Reported { attributes, caller: self.caller() })
        };
        self.or_in_outage(current, last_known).await
    }

    pub async fn open_directory(&self, inode: INodeNo) -> Result<Opened, Errno> {
        let last_known = async |outage: &Outage| {
            let attributes = self.last_known_mount_root(outage, inode).await?;
            let open = self.handles().open(attributes.ino)?;
            Some(Opened { attributes, flags: 0, open, tid: self.tid, is_unchecked: true })
        };
        let current = async {
            let opened = self.open_checked(self.ino(inode), 0).await?;
            Ok(Opened { is_unchecked: self.take_unchecked(self.ino(inode)), ..opened })
        };
        self.or_in_outage(current, last_known).await
    }

    pub async fn get_xattr(&self, inode: INodeNo, name: &OsStr) -> Result<Bytes, Errno> {
        let ino = self.ino(inode);
        // Reading `user.*` needs the permission to read the inode.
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
        let last_known =
            async |outage: &Outage| outage.last_capacity(ino).or_else(|| outage.last_capacity(self.mounted.root.ino()));
        self.or_in_outage(current, last_known).await
    }

    /// Wait until the locks that a close ends are `released`. A process that is ending gets no further signal, and
    /// cannot be killed. So it does not wait through an outage; the release continues without it.
    pub async fn await_release(&self, released: impl Future) -> Result<(), Errno> {
        let current = async {
            let released = tokio::time::timeout_at(self.deadline.into(), released).await;
            released.map(drop).or(Err(Errno::ETIMEDOUT))
        };
        let unless_exiting = async |outage: &Outage| during_outage(outage, || proc::is_exiting(self.tid)).await;
        self.or_in_outage(current, unless_exiting).await
    }

    /// Wait until pages of this file are `written` back. An ending process waits for that, and cannot be killed. The
    /// pages of a [claimed](crate::locks::claims) index may be dropped when all its users are ending, because SQLite
    /// and LMDB build the index anew when they find no other user.
    pub(super) async fn await_pages(
        &self,
        ino: Ino,
        written: impl Future<Output = Result<(), Errno>>,
    ) -> Result<(), Errno> {
        let is_abandoned = || {
            let users = self.mounted.fencing.lockers(ino);
            let is_claimed = self.mounted.locks.claim_session(ino).is_some();
            is_claimed && !users.is_empty() && users.into_iter().all(proc::is_ending)
        };
        self.or_in_outage(written, async |outage: &Outage| during_outage(outage, is_abandoned).await).await
    }

    /// Mark the caller as unchecked in this directory. `false`: there is no space for the mark, so the caller must not
    /// get the last known permissions.
    fn note_unchecked(&self, outage: &Outage, directory: Ino) -> bool {
        self.credentials.uid == 0 || outage.note_unchecked(directory, self.tid)
    }

    /// Remove the caller's mark. Returns whether the kernel may have checked this call with the last known permissions.
    /// The outage may be over by now.
    pub(super) fn take_unchecked(&self, directory: Ino) -> bool {
        let Some(outage) = &self.mounted.outage else { return false };
        outage.take_unchecked(directory, self.tid)
    }

    /// Wait for the `current` result. During an outage, return the `substitute` instead, if there is one.
    async fn or_in_outage<T>(
        &self,
        current: impl Future<Output = Result<T, Errno>>,
        substitute: impl AsyncFnOnce(&Outage) -> Option<T>,
    ) -> Result<T, Errno> {
        let Some(outage) = &self.mounted.outage else { return current.await };
        let substitute = async {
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
            result = substitute => Ok(result),
        }
    }

    /// The last known attributes of an inode that is the root of a mount: of this mount, or of a bind mount in the
    /// caller's namespace. `None` for other inodes.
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

fn question(asked: RootXattr, ino: Ino) -> ask::Ask<Bytes> {
    match asked {
        RootXattr::Names => ask::list_xattrs(ino),
        RootXattr::Value(name) => ask::xattr(ino, name.into()),
    }
}

/// Wait until a condition about ending processes holds during an outage. The result is a substitute for
/// [`Call::or_in_outage`].
async fn during_outage(outage: &Outage, condition: impl Fn() -> bool) -> Option<()> {
    while !(outage.is_on() && condition()) {
        sleep(EXIT_POLL).await;
    }
    Some(())
}
