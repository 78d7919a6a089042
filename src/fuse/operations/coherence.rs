//! Keeps the kernel's copy of an inode's attributes current, by preparing the kernel for each reply.
//!
//! `stat` usually returns what the mount replies. But permission checks, `SEEK_END`, `link`, page faults, `sendfile`
//! and `copy_file_range` use a *copy* of the attributes that the kernel keeps. A reply updates that copy only when its
//! thread, the *caller*, next runs. And the kernel *discards* the reply if anything has updated the copy since the
//! request began: a write, an unlink, a *notification* (a message that the mount sends without a request), or another
//! reply, even an older one. So a right reply is not enough:
//!
//! 1. Thread A gets a reply with the size 100, but does not run yet.
//! 2. Another machine extends the file to 200 bytes.
//! 3. Thread B calls `lseek(SEEK_END)`. The kernel asks for the attributes, and the mount replies with 200.
//! 4. A runs, and its reply updates the copy. So the kernel discards the reply to B, and `lseek` returns 100.
//!
//! To prevent that, the mount sends a notification in step 3, before it replies. The notification raises the size in
//! the copy to 200. That is an update of the copy, so the kernel discards both replies, and `lseek` returns 200.
//!
//! A [`KernelInode`] records what the kernel may have, and decides which notifications are needed. The notifications
//! for one reply are an [`Update`]. Each inode has an *update lock*, so that only one request at a time sends them.
//! This file sends the notifications, and waits where they cannot help:
//!
//! * **The content has changed.** A notification drops the cached pages. The size rises only after the
//!   [threads](crate::kernel_cache::readers) that may be reading those pages are done with them.
//! * **An open file has grown.** A notification raises the size, and discards the replies with a smaller one. A closed
//!   file needs this only during a *resize*: while a truncation or an allocation of this mount extends the file, `stat`
//!   shows at most the size in the copy.
//! * **A file has shrunk**, and the caller seeks to its end or reads its pages. No notification lowers a size. So a
//!   thread of the mount, the [refresher](crate::kernel_cache::refresher), asks for the attributes until the kernel has
//!   accepted a reply.
//! * **The mode, owner or link count has changed**, or a file has shrunk and the caller neither seeks nor reads pages.
//!   Only the reply can bring the new value. So that reply is *protected*: notifications and the replies to writes wait
//!   until it is processed.
//! * **This mount removes one of several links.** The kernel then lowers the link count itself. Replies wait until it
//!   has done so, or the link would be subtracted twice.
//! * **A file grows while this mount changes its attributes**, as by `chmod`. The reply to that change is
//!   *unconditional*: the kernel never discards it, however old its size is. So replies with a larger size wait until
//!   it is processed.
//!
//! The kernel does not say when a thread has processed its reply, so the last three waits assume that this takes at
//! most [`PROCESS_TIME`]. If a thread is slower, the copy may keep an old mode or owner. So after these have changed,
//! the mount [repeats the kernel's permission checks](super::permissions). docs/kernel.md has the facts with their
//! sources, and `kernel_cache/inode/tests` searches a model of them.
//!
//! Cost: a notification blocks while the kernel is reading a page of the file, and only the mount's process can answer
//! that read. If the process is killed meanwhile, the read is never answered, and the mount hangs until `umount -f`. To
//! make that rare, a notification first waits a moment for such reads to end.

use super::call::Call;
use crate::kernel_cache::inode::{Caller, KernelInode, Purpose, Update};
use crate::kernel_cache::inodes::ResizeGuard;
use crate::kernel_cache::refresher::FileDescriptors;
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME};
use crate::mounted::Mounted;
use fuser::Errno;
use keelfs_fs::{Attributes, FileKind, Ino};
use keelfs_proxy::Head;
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, sleep_until, timeout};

/// How long a notification waits for the reads of pages to end, before it is sent nevertheless.
const PAGE_READS_TIME: Duration = Duration::from_millis(100);
/// How long a truncation waits for a notification that raises the size. The kernel raises the size first, and only then
/// may block on a page. So a notification that takes longer than this has raised the size already.
const EXTEND_TIME: Duration = Duration::from_millis(200);
const POLL_PAUSE: Duration = Duration::from_millis(1);
/// How long a reply or a notification waits for protected replies.
const PROTECTED_WAIT_TIME: Duration = PROCESS_TIME.saturating_mul(3);

/// The guard of an inode's update lock.
type UpdateGuard = OwnedMutexGuard<()>;

/// A reply with attributes, and what must happen before it is sent. The [`KernelInode`] has already recorded it.
struct PlannedReply {
    attributes: Attributes,
    /// The notification to send first.
    update: Option<Update>,
    /// The reply must wait until then, for other threads to process their replies.
    not_before: Option<Instant>,
}

impl Call {
    pub fn caller(&self) -> Caller {
        Caller { tid: self.tid, arrived: self.arrived }
    }

    /// Prepare the kernel for a reply with the attributes that this request has `found`. Returns the attributes to
    /// reply with, which may be newer.
    pub async fn prepare_reply(&self, found: Attributes, purpose: Purpose) -> Attributes {
        let inodes = self.inodes();
        let caller = self.caller();
        let is_open = self.is_open(&found);

        // A notification would make the kernel discard the protected replies to other threads, so they go first.
        let (update_lock, needs_update) = inodes.note_attributes_then(&found, |inode| {
            let needs_update = inode.update_before_reply(caller, is_open, purpose).is_some();
            (inode.lock.clone(), needs_update)
        });
        if needs_update {
            self.wait_for_protected(found.ino).await;
        }

        // Decide again under the update lock, because other requests may have updated the kernel meanwhile. If the
        // reply must wait for an unconditional reply to another thread, release the lock and try again.
        let (guard, planned) = loop {
            let guard = update_lock.clone().lock_owned().await;
            if let Some(planned) =
                inodes.note_attributes_then(&found, |inode| plan_reply(inode, caller, is_open, purpose))
            {
                break (guard, planned);
            }
            drop(guard);
            sleep(POLL_PAUSE).await;
        };

        self.send_update(found.ino, planned.update, guard).await;
        if let Some(time) = planned.not_before {
            sleep_until(time.into()).await;
        }
        planned.attributes
    }

    /// Have the refresher lower the kernel's size of a file that has shrunk, and that the caller has open. If the
    /// refresher fails, only the reply to the caller can lower the size.
    pub async fn lower_size(&self, ino: Ino) -> Result<(), Errno> {
        let inodes = self.inodes();
        let caller = self.caller();

        // The refresher reaches the file through a descriptor of the caller.
        let mounted = self.mounted.clone();
        let find = move || mounted.kernel.refresher()?.find(caller.tid, ino);
        let Ok(Some(file)) = tokio::task::spawn_blocking(find).await else {
            let message = "a file that has just shrunk may seem longer, because this mount cannot see the caller's descriptors in \
                           /proc: it needs Linux 5.9, the machine's pid namespace, and the capability SYS_PTRACE";
            self.mounted.warnings.warn("descriptors", message);
            return Ok(());
        };

        // An unconditional reply to another thread would bring the larger size back after the refresh.
        while inodes.with(ino, |inode| inode.would_lose_shrinking(caller)) == Some(true) {
            sleep(POLL_PAUSE).await;
        }
        // The refresh would make the kernel discard the protected replies to other threads.
        let Some(lock) = self.lock_after_protected(ino).await else { return Ok(()) };
        // The writes and unlinks of other threads update the copy when they are processed. That would make the kernel
        // discard the replies to the refresher, or raise the size again.
        let others_until = inodes
            .and_then(ino, |inode| if inode.may_seem_longer() { inode.others_update_until(caller) } else { None });
        if let Some(until) = others_until {
            sleep_until(until.into()).await;
        }

        // Read the attributes only now, because this mount may have changed the file during the waits. The refresher's
        // request begins after such a change, so the kernel would accept its reply even with older attributes.
        let found = self.attributes(ino).await?;
        // No refresh is needed if the kernel has got the smaller size meanwhile.
        let begin_if_needed =
            |inode: &mut KernelInode| if inode.may_seem_longer() { Some(inode.begin_refresh()) } else { None };
        let Some(drops_pages) = inodes.note_attributes_then(&found, begin_if_needed) else { return Ok(()) };
        self.run_blocking_update(ino, lock, move |mounted| refresh(mounted, ino, file, drops_pages, caller)).await;
        Ok(())
    }

    /// Record that this request is a resize: a truncation or an allocation that may extend the file. Call this before
    /// any wait, and keep the guard until the reply.
    pub fn begin_resize(&self, ino: Ino) -> ResizeGuard {
        self.mounted.kernel.inodes().begin_resize(ino, self.tid)
    }

    /// Prepare the kernel for the reply to a write, an allocation or a copy. With that reply, the kernel itself raises
    /// its size of the file to at least `min_size`. `changed`: the new attributes, if the cluster has returned them.
    pub async fn after_change(&self, ino: Ino, changed: Option<&Attributes>, min_size: u64) {
        let Some(lock) = self.lock_after_protected(ino).await else { return };
        let update = self.inodes().and_then(ino, |inode| {
            if let Some(changed) = changed {
                inode.note_attributes(changed);
            }
            // Whether the kernel may go on caching the attributes depends on whether it now gets the right size.
            inode.adjust_steadiness_to_write(min_size);
            // If the file grows, the cached page at its former end must be dropped: it has zeros after that end, where
            // other mounts may have appended data. Decide that while the record still has the former size.
            let update = inode.update_before_growth(min_size);
            // Like a notification, the reply to this change makes the kernel discard the replies in flight.
            inode.note_invalidation(min_size, self.caller());
            update
        });
        self.send_update(ino, update, lock).await;
    }

    /// As [`Call::after_change`], for a write through the page cache. The kernel may keep a page locked until the reply
    /// to this write, and a notification would wait for that page for ever. So this sends no notification. It does not
    /// take the update lock either, because its holder may be sending one.
    pub(super) async fn after_write_through_pages(&self, written: &Attributes, end: u64) {
        self.wait_for_protected(written.ino).await;
        self.inodes().with(written.ino, |inode| {
            inode.note_attributes(written);
            inode.adjust_steadiness_to_write(end);
            inode.note_invalidation(end, self.caller());
        });
    }

    /// Prepare the kernel for the unconditional reply to a change of attributes. Returns the attributes to reply with.
    /// `time`: how long the thread is given to process the reply.
    pub async fn before_unconditional_reply(&self, found: Attributes, time: Duration) -> Attributes {
        let inodes = self.inodes();
        let caller = self.caller();
        let is_open = self.is_open(&found);

        let update_lock = inodes.note_attributes_then(&found, |inode| inode.lock.clone());
        self.wait_for_protected(found.ino).await;
        let guard = update_lock.lock_owned().await;
        let (newest, update) = inodes.note_attributes_then(&found, |inode| {
            let update = inode.prepare_unconditional(&found, caller, is_open);
            (inode.newest, update)
        });
        self.send_update(found.ino, update, guard).await;

        // The notification may have taken long, so count the thread's time from now.
        inodes.with(found.ino, |inode| inode.note_unconditional(self.tid, time));
        newest
    }

    /// Prepare the kernel for the unconditional reply to a truncation. That reply must have the size that the
    /// truncation has set, even if a newer one is known.
    pub async fn after_truncation(&self, changed: &Attributes) {
        let inodes = self.inodes();
        let deadline = Instant::now() + EXTEND_TIME;
        // A notification that is raising the size must finish first, or it would raise the size again after the
        // truncation. Poll for its end instead of taking the update lock: the lock's holder may wait until pages are
        // written back, and the kernel writes none back during a truncation.
        while inodes.note_attributes_then(changed, |inode| inode.size.is_extending) && Instant::now() < deadline {
            sleep(POLL_PAUSE).await;
        }
        inodes.note_attributes_then(changed, |inode| inode.note_truncation(changed, self.tid));
    }

    /// Prepare the kernel for the reply to a read of pages that reaches the end of the file. The kernel lowers its size
    /// to where the reply ends. `head`: the version and the size of the file when it was read.
    ///
    /// Returns `false` if the file has grown meanwhile, so that the pages should be read again.
    pub async fn before_short_read(&self, ino: Ino, offset: u64, head: &Head) -> bool {
        // Suppose that the file has shrunk to 100 bytes, and this read begins at 8192. Its reply is empty, so the
        // kernel lowers its size to 8192. That is an update of the copy, so the kernel would then discard the
        // unprocessed replies that have the real end at 100. So let such replies go first, with one wait for each kind:
        // replies with attributes that are already sent, protected replies, and replies to reads of earlier pages.
        if offset > head.size {
            sleep(PROCESS_TIME).await;
            self.wait_for_protected(ino).await;
            let _ = timeout(PAGE_READS_TIME, self.mounted.files.overlay().page_reads_ended(ino, offset)).await;
        }
        let end = offset.max(head.size);
        let is_current = self.inodes().with(ino, |inode| inode.note_short_read(end, head.version, self.caller()));
        is_current.unwrap_or(true)
    }

    /// Have the kernel write back what programs have stored through mappings of this file.
    pub async fn write_back_pages(&self, ino: Ino) {
        // Take the update lock before looking for pages. Its holder may have recorded the pages as dropped, while the
        // kernel is still writing them back.
        let Some(lock) = self.lock_updates(ino).await else { return };
        // Drop all pages, from the offset 0 on. The kernel writes dirty pages back before it drops them.
        let update = self.inodes().and_then(ino, |inode| {
            let update = inode.update_to_drop_pages(0)?;
            inode.note_update(update, self.caller());
            Some(update)
        });
        self.send_update(ino, update, lock).await;

        // Older kernels write back from temporary copies of pages, so the notification does not wait for write-backs
        // that had already begun. The overlay queues the writes and write-backs of a file. Enter that queue as a write
        // without a range, which waits for all earlier write-backs.
        let pending = self.mounted.files.overlay().write_arrived(ino, None);
        pending.wait_in_queue().await;
    }

    /// Run a `change` that removes a name of the inode `seen`.
    ///
    /// When the kernel processes the reply, it subtracts one from the link count in the copy. If another reply had
    /// already lowered the count from 2 to 1, a file that still has a name would end up with 0. So this holds the
    /// update lock during the change, and afterwards delays other replies until the kernel has subtracted.
    ///
    /// The last name needs neither step, because the count then ends at 0 in either order.
    pub async fn run_unlink<T, E>(
        &self,
        seen: &Attributes,
        change: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let is_last_name = seen.kind == FileKind::Directory || seen.nlink == 1;
        if is_last_name {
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

    /// Take the update lock of an inode. `None`: the kernel does not know the inode.
    async fn lock_updates(&self, ino: Ino) -> Option<UpdateGuard> {
        let lock = self.inodes().with(ino, |inode| inode.lock.clone())?;
        Some(lock.lock_owned().await)
    }

    /// As [`Call::lock_updates`], after the protected replies are processed. The request that had the lock before may
    /// have added such a reply, so this waits a second time if necessary.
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

    /// Wait until the kernel has processed the replies that it must not discard, for [`PROTECTED_WAIT_TIME`] at most.
    async fn wait_for_protected(&self, ino: Ino) {
        let deadline = Instant::now() + PROTECTED_WAIT_TIME;
        while let Some(until) = self.protected_until(ino)
            && Instant::now() < deadline
        {
            sleep_until(until.min(deadline).into()).await;
        }
    }

    /// Until when a protected reply to another thread may be unprocessed. `None`: there is no such reply any more.
    fn protected_until(&self, ino: Ino) -> Option<Instant> {
        let until = self.inodes().and_then(ino, |inode| inode.replies.protected.until(self.caller()));
        until.filter(|until| *until > Instant::now())
    }

    /// Send the notifications of an update, if there is one, and then release the lock.
    async fn send_update(&self, ino: Ino, update: Option<Update>, lock: UpdateGuard) {
        let Some(update) = update else { return };
        let caller = self.caller();
        self.run_blocking_update(ino, lock, move |mounted| notify(mounted, ino, update, caller)).await;
    }

    /// Run `update`, which may block on pages, and then release the lock.
    ///
    /// The [`KernelInode`] has already recorded the update, so it must happen. It gets a task of its own, because the
    /// task of a request ends if its caller is killed.
    async fn run_blocking_update(&self, ino: Ino, lock: UpdateGuard, update: impl FnOnce(&Mounted) + Send + 'static) {
        let mounted = self.mounted.clone();
        let sent = self.mounted.runtime.spawn(async move {
            // The update would block on a page that is being read. So wait for the reads at all offsets of the file.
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

/// Decide what must precede a reply with the newest attributes, and record the reply. `None`: it must wait, because an
/// unconditional reply to another thread could still bring a smaller size back.
fn plan_reply(inode: &mut KernelInode, caller: Caller, is_open: bool, purpose: Purpose) -> Option<PlannedReply> {
    if inode.would_lose_growth(caller) {
        return None;
    }
    // After its reply, the caller may read cached pages.
    if is_open {
        inode.pages.readers.note(caller.tid, Instant::now());
    }

    let update = inode.update_before_reply(caller, is_open, purpose);
    if let Some(update) = update {
        inode.note_update(update, caller);
    }
    let delay_until = inode.note_reply(caller, update.is_some());
    let unlinks_until = inode.replies.unlinking.until(caller);
    Some(PlannedReply { attributes: inode.newest, update, not_before: delay_until.max(unlinks_until) })
}

/// Send the notifications of an update. Blocks.
fn notify(mounted: &Mounted, ino: Ino, update: Update, caller: Caller) {
    let notifier = mounted.kernel.notifier();
    let inodes = mounted.kernel.inodes();

    // Either notification makes the kernel discard the replies in flight.
    if let Some(offset) = update.drop_from {
        notifier.drop_pages(ino, offset);
    } else if update.discards {
        notifier.drop_attributes(ino);
    }
    if update.awaits_readers {
        let readers = inodes.with(ino, |inode| inode.pages.readers.take_others(caller.tid));
        readers.unwrap_or_default().wait();
    }

    // Raise the size, but not beyond the newest one: the file may have been truncated meanwhile. A truncation that
    // completes from now on waits until `is_extending` is cleared.
    let extend_to = inodes.and_then(ino, |inode| {
        inode.size.is_extending = update.extend_to.is_some();
        update.extend_to.map(|size| size.min(inode.newest.size))
    });
    let min_size = extend_to.unwrap_or(0);
    if min_size > 0 {
        notifier.extend(ino, min_size);
    }

    // Other requests wait for a notification until some time after it was recorded. It was recorded when it was
    // planned, but the steps above may have taken long. So record it again, to count that time from now.
    inodes.with(ino, |inode| {
        inode.size.is_extending = false;
        inode.note_invalidation(min_size, caller);
    });
}

/// Run a refresh that [`KernelInode::begin_refresh`] has begun, and record its outcome. Blocks.
fn refresh(mounted: &Mounted, ino: Ino, file: FileDescriptors, drops_pages: bool, caller: Caller) {
    if drops_pages {
        mounted.kernel.notifier().drop_pages(ino, 0);
    }
    let is_accepted = match mounted.kernel.refresher() {
        Some(refresher) => refresher.refresh(file, LATE_TIME),
        None => false,
    };
    mounted.kernel.inodes().with(ino, |inode| inode.end_refresh(is_accepted, caller));
}
