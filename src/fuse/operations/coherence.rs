//! Keeps the kernel's copy of an inode current.
//!
//! `stat` usually returns what the reply says. But permission checks, `SEEK_END`, `link`, page faults, `sendfile` and
//! `copy_file_range` use the kernel's copy, and the kernel *discards* a reply if anything has updated that copy since
//! the request began: a write, an unlink, a notification, or another reply, even an older one. docs/kernel.md has the
//! facts with their sources, and `kernel_cache/inode/tests` searches a model of them. So the mount does not
//! rely on replies alone:
//!
//! | what has changed | how the kernel learns it |
//! |---|---|
//! | the content | a notification drops the pages. Nothing raises the size until their [readers](crate::kernel_cache::readers) have let go |
//! | an open file has grown | a notification raises the size, and discards the replies with a smaller one |
//! | a file grows while this mount extends it by a truncation or an allocation | the same notification, even for a closed file, because `stat` may then be limited to the copy's size |
//! | a file has shrunk before `SEEK_END` or a read of pages | the [refresher](crate::kernel_cache::refresher) asks until the kernel has taken the size |
//! | mode, owner, links, otherwise a smaller size | only from a reply. Notifications and replies to writes wait until it is processed |
//! | this mount removes one of several links | the kernel counts it. Replies wait until it has, or it would be counted twice |
//! | a file grows while this mount changes its attributes | the reply to that change sets the size, however old. Replies with a larger one wait until it is processed |
//!
//! The last three rows rely on time ([`PROCESS_TIME`]), because the kernel does not say when a thread has processed its
//! reply. So the mount [checks permissions again](super::permissions) where they have changed.
//!
//! Cost: these notifications wait for pages that are being read. If this process is killed meanwhile, the mount hangs
//! until `umount -f`. So they are sent when no page is being read, if possible.

use super::call::Call;
use crate::kernel_cache::inode::{Caller, KernelInode, Purpose, Update};
use crate::kernel_cache::inodes::ResizeGuard;
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME};
use crate::mounted::Mounted;
use fuser::Errno;
use keelfs_fs::{Attributes, FileKind, Ino};
use keelfs_proxy::Head;
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, sleep_until, timeout};

/// How long reads into pages are awaited before a notification is sent nevertheless.
const PAGE_READS_TIME: Duration = Duration::from_millis(100);
/// How long a truncation waits for a notification that raises the size. One that takes longer has done so, and waits
/// for a page.
const EXTEND_TIME: Duration = Duration::from_millis(200);
const POLL_PAUSE: Duration = Duration::from_millis(1);
/// How long a reply or a notification waits for protected replies.
const PROTECTED_WAIT_TIME: Duration = PROCESS_TIME.saturating_mul(3);

/// While this exists, no other request updates the kernel's copy of the inode.
type UpdateGuard = OwnedMutexGuard<()>;

impl Call {
    pub fn caller(&self) -> Caller {
        Caller { tid: self.tid, arrived: self.arrived }
    }

    /// Prepare the kernel for a reply with attributes. Returns those to reply with: these, or newer ones.
    pub async fn prepare_reply(&self, found: Attributes, purpose: Purpose) -> Attributes {
        let (inodes, caller, is_open) = (self.inodes(), self.caller(), self.is_open(&found));
        let (lock, update) =
            inodes.learn(&found, |it| (it.lock.clone(), it.update_before_reply(caller, is_open, purpose)));
        if update.is_some() {
            self.wait_for_protected(found.ino).await;
        }
        let prepare = |inode: &mut KernelInode| {
            if inode.would_lose_growth(caller) {
                return None;
            }
            if is_open {
                inode.pages.readers.note(caller.tid, Instant::now());
            }
            let update = inode.update_before_reply(caller, is_open, purpose);
            update.inspect(|update| inode.note_update(*update, caller));
            Some((
                inode.newest,
                update,
                inode.note_reply(caller, update.is_some()).max(inode.replies.unlinking.until(caller)),
            ))
        };
        let (lock, (newest, update, until)) = loop {
            match (lock.clone().lock_owned().await, inodes.learn(&found, prepare)) {
                (lock, Some(prepared)) => break (lock, prepared),
                (lock, None) => drop(lock),
            }
            sleep(POLL_PAUSE).await;
        };
        self.send_update(found.ino, update, lock).await;
        if let Some(until) = until {
            sleep_until(until.into()).await;
        }
        newest
    }

    /// Bring the kernel the size of a file that has shrunk, and that the caller has open. If that fails, only the reply
    /// to the caller can.
    pub async fn lower_size(&self, ino: Ino) -> Result<(), Errno> {
        let (inodes, caller, mounted) = (self.inodes(), self.caller(), self.mounted.clone());
        let find = move || mounted.kernel.refresher()?.find(caller.tid, ino);
        let Ok(Some(file)) = tokio::task::spawn_blocking(find).await else {
            let message = "a file that has just shrunk may seem longer, because this mount cannot see the caller's descriptors in \
                           /proc: it needs Linux 5.9, the machine's pid namespace, and the capability SYS_PTRACE";
            self.mounted.warnings.warn("descriptors", message);
            return Ok(());
        };
        while inodes.with(ino, |inode| inode.would_lose_shrinking(caller)) == Some(true) {
            sleep(POLL_PAUSE).await;
        }
        let Some(lock) = self.lock_after_protected(ino).await else { return Ok(()) };
        let until = inodes.with(ino, |inode| inode.changes_until(caller).filter(|_| inode.may_seem_longer()));
        if let Some(until) = until.flatten() {
            sleep_until(until.into()).await;
        }
        // The kernel takes the refresher's reply also after a later change of this mount, so it must contain that.
        let found = self.attributes(ino).await?;
        let begun = inodes.learn(&found, |inode| inode.may_seem_longer().then(|| inode.begin_refresh()));
        let Some(drops_pages) = begun else { return Ok(()) };
        let refresh = move |mounted: &Mounted| {
            if drops_pages {
                mounted.kernel.notifier().drop_pages(ino, 0);
            }
            let is_taken = mounted.kernel.refresher().is_some_and(|refresher| refresher.refresh(file, LATE_TIME));
            mounted.kernel.inodes().with(ino, |inode| inode.end_refresh(is_taken, caller));
        };
        self.run_blocking_update(ino, lock, refresh).await;
        Ok(())
    }

    /// This request gives the file at least this size. Keep the result until the reply, and call this before any wait.
    pub fn begin_resize(&self, ino: Ino, size: u64) -> Option<ResizeGuard> {
        if size == 0 {
            return None;
        }
        Some(self.mounted.kernel.inodes().begin_resize(ino, self.tid))
    }

    /// Prepare the kernel for the reply to a change of a file, after which it takes the file to have at least this
    /// size.
    pub async fn after_change(&self, ino: Ino, changed: Option<&Attributes>, size: u64) {
        let Some(lock) = self.lock_after_protected(ino).await else { return };
        let update = self.inodes().with(ino, |inode| {
            changed.inspect(|changed| inode.learn(changed));
            inode.note_write_end(size);
            let update = inode.update_before_growth(size);
            inode.note_change(size, self.caller());
            update
        });
        self.send_update(ino, update.flatten(), lock).await;
    }

    /// The same for a write through the page cache. The kernel may keep a page locked until the reply, so a
    /// notification would never end. For the same reason, this does not wait for the lock of the updates.
    pub(super) async fn after_write_through_pages(&self, written: &Attributes, end: u64) {
        self.wait_for_protected(written.ino).await;
        self.inodes().with(written.ino, |inode| {
            inode.learn(written);
            inode.note_write_end(end);
            inode.note_change(end, self.caller());
        });
    }

    /// Prepare the kernel for the reply to a change of attributes, which it never discards. Returns the
    /// attributes to reply with. `time`: how long the thread is given to process the reply.
    pub async fn before_unconditional_reply(&self, found: Attributes, time: Duration) -> Attributes {
        let (inodes, caller, is_open) = (self.inodes(), self.caller(), self.is_open(&found));
        let lock = inodes.learn(&found, |inode| inode.lock.clone());
        self.wait_for_protected(found.ino).await;
        let lock = lock.lock_owned().await;
        let (newest, update) =
            inodes.learn(&found, |inode| (inode.newest, inode.prepare_unconditional(&found, caller, is_open)));
        self.send_update(found.ino, update, lock).await;
        inodes.with(found.ino, |inode| inode.note_unconditional(self.tid, time));
        newest
    }

    /// The same for a truncation, whose reply must have its own size.
    pub async fn after_truncation(&self, changed: &Attributes) {
        let (inodes, end) = (self.inodes(), Instant::now() + EXTEND_TIME);
        // Not the lock: its holder may wait for pages, and the kernel writes none back during a truncation.
        while inodes.learn(changed, |inode| inode.size.is_extending) && Instant::now() < end {
            sleep(POLL_PAUSE).await;
        }
        inodes.learn(changed, |inode| inode.note_truncation(changed, self.tid));
    }

    /// Prepare the kernel for the reply to a read of pages that reaches the end of the file. It lowers its size to
    /// where the reply ends. `false`: the file has grown meanwhile, so the pages should be read again.
    pub async fn before_short_read(&self, ino: Ino, offset: u64, head: &Head) -> bool {
        // The kernel takes this offset for the end, and then discards the replies in flight that contain an earlier
        // one. So these go first: those with attributes, and then the reads of earlier pages.
        if offset > head.size {
            sleep(PROCESS_TIME).await;
            self.wait_for_protected(ino).await;
            let _ = timeout(PAGE_READS_TIME, self.mounted.files.overlay().page_reads_ended(ino, offset)).await;
        }
        let end = offset.max(head.size);
        self.inodes().with(ino, |inode| inode.note_short_read(end, head.version, self.caller())) != Some(false)
    }

    /// Have the kernel write back what programs have stored through mappings of this file.
    pub async fn write_back_pages(&self, ino: Ino) {
        // First the lock: its holder may be writing them back.
        let Some(lock) = self.lock_updates(ino).await else { return };
        let update = self
            .inodes()
            .with(ino, |inode| inode.drop_pages(0).inspect(|update| inode.note_update(*update, self.caller())));
        self.send_update(ino, update.flatten(), lock).await;
        // Older kernels write copies of pages back, and do not wait for those that were on their way already.
        let pending = self.mounted.files.overlay().write_arrived(ino, None);
        pending.wait_in_queue().await;
    }

    /// Run a change that removes a name of this inode.
    pub async fn unlinking<T, E>(&self, seen: &Attributes, change: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        if seen.kind == FileKind::Directory || seen.nlink == 1 {
            self.handles().note_removal(seen.ino);
            return change.await;
        }
        let _lock = self.lock_updates(seen.ino).await;
        let changed = change.await?;
        self.inodes().with(seen.ino, |inode| inode.replies.unlinking.add(self.tid, Instant::now(), PROCESS_TIME));
        Ok(changed)
    }

    pub(super) fn is_open(&self, inode: &Attributes) -> bool {
        inode.kind == FileKind::File && self.handles().is_open(inode.ino)
    }

    /// `None`: the kernel does not know the inode.
    async fn lock_updates(&self, ino: Ino) -> Option<UpdateGuard> {
        Some(self.inodes().with(ino, |inode| inode.lock.clone())?.lock_owned().await)
    }

    /// The same, when no reply is protected: not even that of the request which had the lock before.
    async fn lock_after_protected(&self, ino: Ino) -> Option<UpdateGuard> {
        self.wait_for_protected(ino).await;
        let lock = self.lock_updates(ino).await?;
        if self.protected_until(ino).is_none() {
            return Some(lock);
        }
        drop(lock);
        self.wait_for_protected(ino).await;
        self.lock_updates(ino).await
    }

    /// Wait until the kernel has processed the replies that it must not discard.
    async fn wait_for_protected(&self, ino: Ino) {
        let end = Instant::now() + PROTECTED_WAIT_TIME;
        while let Some(until) = self.protected_until(ino).filter(|_| end > Instant::now()) {
            sleep_until(until.min(end).into()).await;
        }
    }

    fn protected_until(&self, ino: Ino) -> Option<Instant> {
        let until = self.inodes().with(ino, |inode| inode.replies.protected.until(self.caller())).flatten();
        until.filter(|until| *until > Instant::now())
    }

    async fn send_update(&self, ino: Ino, update: Option<Update>, lock: UpdateGuard) {
        let Some(Update { drop_from, awaits_readers, discards, extend_to }) = update else { return };
        let caller = self.caller();
        let send = move |mounted: &Mounted| {
            match drop_from {
                Some(offset) => mounted.kernel.notifier().drop_pages(ino, offset),
                None if discards => _ = mounted.kernel.notifier().drop_attributes(ino),
                None => {}
            }
            if awaits_readers {
                let readers = mounted.kernel.inodes().with(ino, |inode| inode.pages.readers.take_others(caller.tid));
                readers.unwrap_or_default().wait();
            }
            // The file may have been truncated meanwhile.
            let size = mounted.kernel.inodes().with(ino, |inode| {
                inode.size.is_extending = extend_to.is_some();
                extend_to.unwrap_or(0).min(inode.newest.size)
            });
            size.filter(|size| *size > 0).inspect(|size| mounted.kernel.notifier().extend(ino, *size));
            mounted.kernel.inodes().with(ino, |inode| {
                inode.size.is_extending = false;
                inode.note_change(size.unwrap_or(0), caller);
            });
        };
        self.run_blocking_update(ino, lock, send).await;
    }

    /// Run an update of the kernel that may wait for pages. It is already recorded, so it has a task of its own: this
    /// one ends if its caller is killed.
    async fn run_blocking_update(&self, ino: Ino, lock: UpdateGuard, update: impl FnOnce(&Mounted) + Send + 'static) {
        let mounted = self.mounted.clone();
        let sent = self.mounted.runtime.spawn(async move {
            let _ = timeout(PAGE_READS_TIME, mounted.files.overlay().page_reads_ended(ino, u64::MAX)).await;
            let run = move || {
                update(&mounted);
                drop(lock);
            };
            tokio::task::spawn_blocking(run).await
        });
        // An error means that the mount is ending.
        let _ = sent.await;
    }
}
