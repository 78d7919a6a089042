//! Prevents `write(2)` and stores through a mapping of the same file from undoing each other, on one mount.
//!
//! For example, a program has mapped a page, and stores to its byte 0 while another program writes byte 100. The kernel
//! later writes the whole page back, perhaps with the old byte 100. So the mount remembers recent writes, and lays them
//! over such a page.
//!
//! Files are open for direct IO, so `write(2)` bypasses the page cache (`fuse_direct_io` in fs/fuse/file.c):
//!
//! 1. The kernel writes back and drops the cached pages of the range, and sends the write to the mount.
//! 2. A mapping reads the page again, still with the old byte 100, and stores to byte 0.
//! 3. The write completes. Recent kernels drop the pages once more, but a dirty page must be saved first.
//! 4. The kernel sends the whole page to the mount, as a *write-back*. Its old byte 100 would undo the write.
//!
//! The mount cannot tell that request from any other write-back. So it follows two rules:
//!
//! * A write and a write-back that overlap are sent to the cluster one after the other, in the order of arrival. They
//!   are never in flight together.
//! * The mount sees each *page read*, with which the kernel fills its page cache, and which version of the file it
//!   returns. Until a page read has returned a version that includes a write, the page counts as older than that write.
//!   If such a page is written back, the bytes of the write replace the overlapping bytes of the page.
//!
//! The offset of an append is known only after it has completed. Until then it counts as overlapping every page of the
//! file.
//!
//! A second case concerns the end of the file. The kernel zeroes the part of a page after the end when it writes the
//! page back, and when it learns a new file size (`iomap_writeback_handle_eof` in fs/iomap/buffered-io.c,
//! `fuse_change_attributes_i` in fs/fuse/inode.c). Its file size may be outdated at that moment. For example:
//!
//! 1. An append grows the file from 5 to 8 bytes. The kernel has not processed the reply yet, so its size is still 5.
//! 2. A mapping reads the page, which gets all 8 bytes, and stores to it. The second rule no longer protects the
//!    append, because the page read has returned it.
//! 3. The kernel zeroes the three bytes after its size of 5, and the write-back brings those zeros to the mount.
//!
//! The mount recognizes such a page: it ends in zeros, which begin where a remembered write extended the file. The
//! remembered writes then replace the zeros, except where a later page read has shown that the file has other bytes by
//! now. Cost: if a program itself stores exactly these zeros through a mapping, within seconds of the append, they may
//! be lost.
//!
//! The remembered writes are limited in bytes and in time. Nothing is remembered unless the kernel has cached pages of
//! the file since it was opened here, which is rare.
//!
//! Absent on purpose: a request of the mount to drop the pages after each write. Linux 6.18, and stable kernels since
//! late 2025, drop them unasked. On older kernels, a page that is read at the very moment of a write may keep the old
//! bytes until the next request for the file's attributes. (Asynchronous `O_DIRECT` writes take the same steps as other
//! writes: the mount does not request FUSE_ASYNC_DIO, so the kernel waits for their replies too.)

use bytes::{Bytes, BytesMut};
use keelfs_fs::{Ino, LogIndex};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Limit of the remembered writes of one mount, in bytes. Each write counts with its data and [`WRITE_OVERHEAD_BYTES`].
const REMEMBERED_BYTES_MAX: usize = 16 << 20;
const WRITE_OVERHEAD_BYTES: usize = 256;
/// How long a write is remembered after its reply. The kernel drops the outdated pages as soon as it processes the
/// reply, but that may be delayed. While a page of the file is being read, the write is remembered longer.
const REMEMBERED_TIME: Duration = Duration::from_secs(5);
/// The zeros that the kernel puts into a page begin at a former end of the file. If the file's own last bytes were
/// zeros too, the run of zeros begins earlier. A former end is accepted within this many bytes after the start of the
/// run.
const ZEROS_BEFORE_END_MAX: u64 = 64;

/// The writes and write-backs of one mount that are in flight, and the recently completed writes.
pub struct Overlay {
    page_bytes: u64,
    state: Mutex<OverlayState>,
    /// Notified when a write, a write-back or a page read has ended.
    ended: Notify,
}

#[derive(Default)]
struct OverlayState {
    inodes: HashMap<Ino, InodeWrites>,
    /// The order in which the remembered writes of all inodes expire, oldest first. If a write is forgotten early, as
    /// at a close, its item stays here, and expires without effect.
    remembered: VecDeque<Remembered>,
    /// The memory of all remembered writes.
    bytes: usize,
    /// The id of the next write. Ids rise in the order of arrival.
    next: u64,
    /// The task [`Overlay::sweep`] is running.
    is_sweeping: bool,
}

/// Refers to a [`Completed`] write, for its expiry.
struct Remembered {
    since: Instant,
    ino: Ino,
    id: u64,
}

/// The record of one inode. It is removed when all its fields are empty or false.
#[derive(Default)]
struct InodeWrites {
    /// The kernel may have cached pages since the inode was opened.
    has_pages: bool,
    /// The offsets of the reads into pages that are in flight.
    page_reads: Vec<u64>,
    /// The writes and write-backs in flight, in the order of arrival.
    in_flight: Vec<InFlight>,
    /// The remembered writes, in the order in which they took effect.
    completed: Vec<Completed>,
}

/// A write or write-back in flight.
struct InFlight {
    id: u64,
    kind: WriteKind,
    /// `None`: an append, whose offset is not known yet.
    range: Option<Range<u64>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteKind {
    /// A system call, which bypasses the page cache.
    Write,
    /// Pages of a mapping.
    WriteBack,
}

/// A completed write.
struct Completed {
    id: u64,
    version: LogIndex,
    offset: u64,
    data: Bytes,
    /// The write reached to the end of the file. So it may have been an append to a file that ended at `offset`.
    is_at_end: bool,
    /// The parts of the write that no page read has returned yet, in order. They replace the bytes of any write-back.
    unread: Vec<Range<u64>>,
    /// The parts of the write that the file still has, as far as the mount knows, in order. They replace only bytes
    /// that the kernel has zeroed.
    current: Vec<Range<u64>>,
}

impl Overlay {
    pub fn new(page_bytes: usize) -> Overlay {
        Overlay { page_bytes: page_bytes as u64, state: Mutex::default(), ended: Notify::new() }
    }

    /// Whether the kernel may have cached pages of the file since it was opened.
    pub fn has_pages(&self, ino: Ino) -> bool {
        self.state.lock().inodes.get(&ino).is_some_and(|inode| inode.has_pages)
    }

    /// A write has arrived from the kernel. `range` is `None` for an append. Must be called in the order of arrival.
    pub fn write_arrived(self: &Arc<Self>, ino: Ino, range: Option<Range<u64>>) -> PendingWrite {
        self.arrived(ino, WriteKind::Write, range)
    }

    /// As [`Overlay::write_arrived`], for pages of a mapping that the kernel writes back.
    pub fn write_back_arrived(self: &Arc<Self>, ino: Ino, range: Range<u64>) -> PendingWrite {
        self.arrived(ino, WriteKind::WriteBack, Some(range))
    }

    fn arrived(self: &Arc<Self>, ino: Ino, kind: WriteKind, range: Option<Range<u64>>) -> PendingWrite {
        let mut state = self.state.lock();
        let id = state.next;
        state.next += 1;
        let inode = state.inodes.entry(ino).or_default();
        // A write-back proves that the kernel has pages of the file.
        inode.has_pages |= kind == WriteKind::WriteBack;
        inode.in_flight.push(InFlight { id, kind, range });
        PendingWrite { overlay: self.clone(), ino, id }
    }

    /// A read into the kernel's page cache has arrived.
    pub fn page_read_arrived(self: &Arc<Self>, ino: Ino, offset: u64) -> PageRead {
        let mut state = self.state.lock();
        let inode = state.inodes.entry(ino).or_default();
        inode.has_pages = true;
        inode.page_reads.push(offset);
        PageRead { overlay: self.clone(), ino, offset }
    }

    /// Wait until no read into the kernel's page cache is in flight that begins before this offset.
    pub async fn page_reads_ended(&self, ino: Ino, before: u64) {
        loop {
            let ended = self.ended.notified();
            let has_earlier_read = |inode: &InodeWrites| inode.page_reads.iter().any(|offset| *offset < before);
            if !self.state.lock().inodes.get(&ino).is_some_and(has_earlier_read) {
                return;
            }
            ended.await;
        }
    }

    /// The change with this version has truncated this range, or made a hole of it. Forget older writes there, so that
    /// no write-back restores their bytes.
    pub fn cleared(&self, ino: Ino, range: Range<u64>, version: LogIndex) {
        let mut state = self.state.lock();
        let Some(inode) = state.inodes.get_mut(&ino) else { return };
        for write in inode.completed.iter_mut().filter(|write| write.version < version) {
            cut(&mut write.unread, &range);
            cut(&mut write.current, &range);
        }
        state.forget_replaced(ino);
    }

    /// The last handle was closed, so forget the file's writes. No outdated page can be written back any more: a
    /// mapping would have kept its handle open, so no page is dirty, and the next open drops the clean pages.
    pub fn closed(&self, ino: Ino) {
        let mut state = self.state.lock();
        let Some(inode) = state.inodes.get_mut(&ino) else { return };
        inode.has_pages = false;
        let forgotten: usize = inode.completed.drain(..).map(|write| write.bytes()).sum();
        state.bytes -= forgotten;
        state.remove_idle(ino);
    }

    /// Forget old writes regularly until none is remembered.
    async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REMEMBERED_TIME).await;
            let mut state = self.state.lock();
            state.forget_old(Instant::now());
            if state.remembered.is_empty() {
                state.is_sweeping = false;
                return;
            }
        }
    }
}

/// A write or write-back, which is in flight until this is dropped.
pub struct PendingWrite {
    overlay: Arc<Overlay>,
    ino: Ino,
    id: u64,
}

impl PendingWrite {
    /// Wait until this request may be sent. A write waits for the earlier write-backs that overlap it, and a write-back
    /// for such writes. Requests wait only for earlier ones, so there is no deadlock.
    pub async fn wait_in_queue(&self) {
        loop {
            let ended = self.overlay.ended.notified();
            if self.is_first() {
                return;
            }
            ended.await;
        }
    }

    /// Whether no earlier request blocks this one.
    fn is_first(&self) -> bool {
        let state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get(&self.ino) else { return true };
        let Some(own) = inode.in_flight.iter().find(|write| write.id == self.id) else { return true };
        !inode.in_flight.iter().any(|other| other.blocks(own))
    }

    /// The bytes to send for a write-back of these pages: where the pages lack bytes of remembered writes, those bytes
    /// are put in. Must be called after [`PendingWrite::wait_in_queue`].
    pub fn with_newer_writes(&self, offset: u64, pages: Bytes) -> Bytes {
        let state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get(&self.ino) else { return pages };
        if inode.completed.is_empty() {
            return pages;
        }

        let range = offset..offset.saturating_add(pages.len() as u64);
        let zeroed = inode.zeroed(offset, &pages, self.overlay.page_bytes);
        let mut parts = inode.completed.iter().flat_map(|write| write.newer_parts(&range, &zeroed)).peekable();
        if parts.peek().is_none() {
            return pages;
        }

        let mut pages = BytesMut::from(pages);
        for (at, bytes) in parts {
            let from = (at - offset) as usize;
            pages[from..from + bytes.len()].copy_from_slice(bytes);
        }
        pages.freeze()
    }

    /// Remember that the write has put `data` at `offset`, if the kernel may have pages of the file. `version` and
    /// `size` are those of the file after the write. Must be called before the kernel gets the reply, and within a
    /// tokio runtime.
    pub fn completed(self, offset: u64, version: LogIndex, size: u64, data: Bytes) {
        let mut state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get_mut(&self.ino) else { return };
        if !inode.has_pages || data.is_empty() {
            return;
        }

        let range = offset..offset.saturating_add(data.len() as u64);
        let is_at_end = range.end == size;
        let unread = Vec::from([range.clone()]);
        let current = Vec::from([range]);
        let write = Completed { id: self.id, version, offset, data, is_at_end, unread, current };
        let bytes = write.bytes();
        // Writes may complete in another order than the cluster has applied them, so sort them by version.
        let position = inode.completed.partition_point(|other| other.version < version);
        inode.completed.insert(position, write);
        state.bytes += bytes;

        let now = Instant::now();
        state.remembered.push_back(Remembered { since: now, ino: self.ino, id: self.id });
        state.forget_old(now);
        if !state.is_sweeping {
            state.is_sweeping = true;
            tokio::spawn(self.overlay.clone().sweep());
        }
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        let mut state = self.overlay.state.lock();
        if let Some(inode) = state.inodes.get_mut(&self.ino) {
            inode.in_flight.retain(|write| write.id != self.id);
        }
        state.remove_idle(self.ino);
        drop(state);
        self.overlay.ended.notify_waiters();
    }
}

/// A read into the kernel's page cache, which is in flight until this is dropped.
pub struct PageRead {
    overlay: Arc<Overlay>,
    ino: Ino,
    offset: u64,
}

impl PageRead {
    /// The kernel has asked for `length` bytes, and gets `bytes` from this version of the file. If these are fewer, the
    /// file ends there. The pages now contain all writes up to this version.
    pub fn completed(&self, length: u64, bytes: &[u8], version: LogIndex) {
        let page_bytes = self.overlay.page_bytes;
        // The kernel caches only pages that were read completely. The range ends after `length`, not after `bytes`,
        // because the kernel fills the rest of a short read with zeros.
        let start = self.offset.next_multiple_of(page_bytes);
        let end = self.offset.saturating_add(length) / page_bytes * page_bytes;
        let pages = start..end;

        let mut state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get_mut(&self.ino) else { return };
        for write in inode.completed.iter_mut().filter(|write| write.version <= version) {
            cut(&mut write.unread, &pages);
            write.cut_if_replaced(&pages, self.offset, bytes);
        }
        state.forget_replaced(self.ino);
    }
}

impl Drop for PageRead {
    fn drop(&mut self) {
        let mut state = self.overlay.state.lock();
        if let Some(inode) = state.inodes.get_mut(&self.ino)
            && let Some(at) = inode.page_reads.iter().position(|offset| *offset == self.offset)
        {
            inode.page_reads.swap_remove(at);
        }
        state.remove_idle(self.ino);
        drop(state);
        self.overlay.ended.notify_waiters();
    }
}

impl InodeWrites {
    /// The ranges of these pages that the kernel may have zeroed because of an outdated file size. Each reaches from a
    /// former end of the file to the end of a page. `offset` is that of the first page in the file.
    fn zeroed(&self, offset: u64, pages: &[u8], page_bytes: u64) -> Vec<Range<u64>> {
        let numbered = pages.chunks(page_bytes as usize).enumerate();
        numbered.filter_map(|(number, page)| self.zeroed_in_page(offset + number as u64 * page_bytes, page)).collect()
    }

    /// As [`InodeWrites::zeroed`], for the one page that begins at the offset `start`.
    fn zeroed_in_page(&self, start: u64, page: &[u8]) -> Option<Range<u64>> {
        let end = start + page.len() as u64;
        let bytes_before_zeros = page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let zeros_start = start + bytes_before_zeros as u64;
        if zeros_start == end {
            return None;
        }

        // Look for a former end of the file near the start of the zeros. The start of the page does not count, because
        // a page that is wholly after the end of the file is dropped, not zeroed.
        let candidates = zeros_start.max(start + 1)..end.min(zeros_start + ZEROS_BEFORE_END_MAX);
        let former_ends = self.completed.iter().filter(|write| write.is_at_end).map(|write| write.offset);
        let former_end = former_ends.filter(|former_end| candidates.contains(former_end)).min()?;
        Some(former_end..end)
    }
}

impl InFlight {
    /// Whether `later` must wait until this request has ended.
    fn blocks(&self, later: &InFlight) -> bool {
        let overlap = match (&self.range, &later.range) {
            (Some(one), Some(other)) => !intersection(one, other).is_empty(),
            // An append, whose offset is unknown, may overlap anything.
            _ => true,
        };
        self.id < later.id && self.kind != later.kind && overlap
    }
}

impl Completed {
    /// The memory that the write uses. Its whole buffer stays, however little of it is still needed.
    fn bytes(&self) -> usize {
        self.data.len() + WRITE_OVERHEAD_BYTES
    }

    /// A page read has filled the range `pages`, and returned `bytes` from `offset` on. If these bytes differ from the
    /// write, it has been overwritten or cleared since, perhaps by another mount. Then that range is no longer current.
    fn cut_if_replaced(&mut self, pages: &Range<u64>, offset: u64, bytes: &[u8]) {
        let overlap = intersection(&(self.offset..self.offset + self.data.len() as u64), pages);
        if overlap.is_empty() {
            return;
        }
        let relative_to = |start: u64| (overlap.start - start) as usize..(overlap.end - start) as usize;
        // `now_in_file` is `None` if the file ends before the end of the overlap, which counts as a difference too.
        let now_in_file = bytes.get(relative_to(offset));
        let written = self.data.get(relative_to(self.offset));
        if now_in_file != written {
            cut(&mut self.current, &overlap);
        }
    }

    /// The parts of this write that a write-back of `range` lacks, each as its offset in the file and its bytes. These
    /// are the parts that no page read has returned, and the current parts within the `zeroed` ranges.
    fn newer_parts(&self, range: &Range<u64>, zeroed: &[Range<u64>]) -> impl Iterator<Item = (u64, &[u8])> {
        let unread = self.unread.iter().map(|part| intersection(part, range));
        let lost = self.current.iter().flat_map(|part| zeroed.iter().map(|zeroed| intersection(part, zeroed)));
        let parts = unread.chain(lost).filter(|part| !part.is_empty());
        let in_data = |offset: u64| (offset - self.offset) as usize;
        parts.map(move |part| (part.start, &self.data[in_data(part.start)..in_data(part.end)]))
    }
}

/// Remove a range from a list of ranges.
fn cut(parts: &mut Vec<Range<u64>>, range: &Range<u64>) {
    let rest = |part: &Range<u64>| [part.start..part.end.min(range.start), part.start.max(range.end)..part.end];
    if !range.is_empty() {
        *parts = parts.iter().flat_map(rest).filter(|part| !part.is_empty()).collect();
    }
}

fn intersection(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

impl OverlayState {
    /// Forget the writes that are too old, and the oldest ones while there are too many bytes.
    fn forget_old(&mut self, now: Instant) {
        while let Some(&Remembered { since, ino, id }) = self.remembered.front() {
            let is_over_limit = self.bytes > REMEMBERED_BYTES_MAX;
            if now.duration_since(since) < REMEMBERED_TIME && !is_over_limit {
                break;
            }
            self.remembered.pop_front();
            match self.inodes.get(&ino) {
                // A page read in flight may still return bytes from before the write. So keep the write for another
                // round.
                Some(inode) if !inode.page_reads.is_empty() && !is_over_limit => {
                    self.remembered.push_back(Remembered { since: now, ino, id });
                }
                _ => self.forget(ino, id),
            }
        }
    }

    fn forget(&mut self, ino: Ino, id: u64) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        let forgotten: usize = inode.completed.extract_if(.., |write| write.id == id).map(|write| write.bytes()).sum();
        self.bytes -= forgotten;
        self.remove_idle(ino);
    }

    /// Forget the writes that no write-back can need any more, because no part of them is unread or current.
    fn forget_replaced(&mut self, ino: Ino) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        let is_replaced = |write: &mut Completed| write.unread.is_empty() && write.current.is_empty();
        let forgotten: usize = inode.completed.extract_if(.., is_replaced).map(|write| write.bytes()).sum();
        self.bytes -= forgotten;
    }

    fn remove_idle(&mut self, ino: Ino) {
        let is_idle = |inode: &InodeWrites| {
            !inode.has_pages && inode.page_reads.is_empty() && inode.in_flight.is_empty() && inode.completed.is_empty()
        };
        if self.inodes.get(&ino).is_some_and(is_idle) {
            self.inodes.remove(&ino);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const INO: Ino = Ino(7);
    /// As on many ARM machines.
    const PAGE_BYTES: u64 = 16 << 10;
    const PAGE: usize = PAGE_BYTES as usize;

    fn overlay() -> Arc<Overlay> {
        let overlay = Arc::new(Overlay::new(PAGE));
        drop(overlay.page_read_arrived(INO, 0));
        overlay
    }

    fn write(overlay: &Arc<Overlay>, offset: u64, data: &[u8], version: u64) {
        let write = overlay.write_arrived(INO, Some(offset..offset + data.len() as u64));
        let size = offset + data.len() as u64;
        write.completed(offset, LogIndex(version), size, Bytes::copy_from_slice(data));
    }

    fn write_back(overlay: &Arc<Overlay>, offset: u64, pages: &[u8]) -> Bytes {
        let pending = overlay.write_back_arrived(INO, offset..offset + pages.len() as u64);
        pending.wait_in_queue().now_or_never().expect("nothing is in flight");
        pending.with_newer_writes(offset, Bytes::copy_from_slice(pages))
    }

    fn is_first(pending: &PendingWrite) -> bool {
        pending.wait_in_queue().now_or_never().is_some()
    }

    #[tokio::test]
    async fn a_page_that_is_older_than_a_write_does_not_undo_the_write() {
        let overlay = overlay();
        write(&overlay, 2, b"new", 20);
        assert_eq!(write_back(&overlay, 0, b"........"), "..new...");
        assert_eq!(write_back(&overlay, 3, b"........"), "ew......");
        overlay.page_read_arrived(INO, 0).completed(PAGE_BYTES, b"", LogIndex(19));
        assert_eq!(write_back(&overlay, 0, b"........"), "..new...", "the page was read before the write");
        overlay.page_read_arrived(INO, 1).completed(PAGE_BYTES, b"", LogIndex(20));
        assert_eq!(write_back(&overlay, 0, b"........"), "..new...", "the page was not read completely");
        overlay.page_read_arrived(INO, 0).completed(PAGE_BYTES, b"..new...", LogIndex(20));
        assert_eq!(write_back(&overlay, 0, b"........"), "........", "the page was read after the write");
        overlay.page_read_arrived(INO, 0).completed(PAGE_BYTES, b"........", LogIndex(21));
        assert_eq!(overlay.state.lock().bytes, 0, "the write was replaced completely");
    }

    #[tokio::test]
    async fn bytes_that_the_kernel_zeroed_by_an_outdated_file_size_are_restored() {
        let overlay = overlay();
        write(&overlay, 5, b"end\0", 20);
        overlay.page_read_arrived(INO, 0).completed(PAGE_BYTES, b"12345end\0", LogIndex(20));
        assert_eq!(write_back(&overlay, 0, b"12345\0\0\0\0"), "12345end\0");
        assert_eq!(write_back(&overlay, 0, b"1234\0\0\0\0\0"), "1234\0end\0", "the file ended in a zero");
        assert_eq!(write_back(&overlay, 0, b"12345\0\0new"), "12345\0\0new", "a program stored there");
        assert_eq!(write_back(&overlay, 0, b"12345e\0\0\0"), "12345e\0\0\0", "the file did not end there");
        let mut pages = [1; 2 * PAGE];
        pages[5..PAGE].fill(0);
        assert_eq!(write_back(&overlay, 0, &pages)[..9], *b"\x01\x01\x01\x01\x01end\0", "a page that is not the last");
        overlay.page_read_arrived(INO, 0).completed(PAGE_BYTES, b"12345\0\0\0\0", LogIndex(21));
        assert_eq!(write_back(&overlay, 0, b"12345\0\0\0\0"), "12345\0\0\0\0", "another mount has cleared it");
        write(&overlay, 5, b"end", 22);
        overlay.cleared(INO, 6..u64::MAX, LogIndex(23));
        assert_eq!(write_back(&overlay, 0, b"12345\0\0\0"), "12345e\0\0", "truncated bytes do not return");
        write(&overlay, 8192, b"end", 24);
        overlay.page_read_arrived(INO, 0).completed(PAGE_BYTES, &[&[1; 8192][..], b"end"].concat(), LogIndex(24));
        assert_eq!(
            write_back(&overlay, 0, &[[1; 8192], [0; 8192]].concat())[8192..8195],
            *b"end",
            "within a large page"
        );
    }

    #[tokio::test]
    async fn later_writes_replace_earlier_ones_and_failed_ones_do_not_count() {
        let overlay = overlay();
        drop(overlay.write_arrived(INO, Some(0..1)));
        write(&overlay, 0, b"later", 31);
        write(&overlay, 3, b"earlier", 30);
        assert_eq!(write_back(&overlay, 0, b"............"), "laterrlier..");
    }

    #[tokio::test]
    async fn only_the_unread_parts_of_a_write_replace_a_page() {
        let overlay = overlay();
        write(&overlay, 0, &[1; 3 * PAGE], 20);
        overlay.page_read_arrived(INO, PAGE_BYTES).completed(PAGE_BYTES, &[1; PAGE], LogIndex(20));
        let written = write_back(&overlay, 0, &[2; 3 * PAGE]);
        assert_eq!((written[PAGE - 1], written[PAGE], written[2 * PAGE - 1], written[2 * PAGE]), (1, 2, 2, 1));
        assert_eq!(overlay.state.lock().bytes, 3 * PAGE + WRITE_OVERHEAD_BYTES, "the whole buffer is kept");
        overlay.closed(INO);
        let state = overlay.state.lock();
        assert_eq!((state.bytes, state.inodes.len()), (0, 0));
    }

    #[tokio::test]
    async fn a_write_and_an_overlapping_page_are_sent_one_after_the_other() {
        let overlay = overlay();
        let page = overlay.write_back_arrived(INO, 0..PAGE_BYTES);
        let (write_in_page, write_after_page) =
            (overlay.write_arrived(INO, Some(9..10)), overlay.write_arrived(INO, Some(PAGE_BYTES..PAGE_BYTES + 1)));
        let next_page = overlay.write_back_arrived(INO, 0..PAGE_BYTES);
        assert!(is_first(&page) && !is_first(&write_in_page) && is_first(&write_after_page) && !is_first(&next_page));
        let turn = async { write_in_page.wait_in_queue().await };
        let (_, ()) = tokio::join!(turn, async { drop(page) });
        assert!(!is_first(&next_page));
        write_in_page.completed(9, LogIndex(20), 10, Bytes::from_static(b"w"));
        assert!(is_first(&next_page));
        assert_eq!(next_page.with_newer_writes(8, Bytes::from_static(b"...")), ".w.");
    }

    #[tokio::test]
    async fn an_append_replaces_a_page_at_the_offset_that_it_got() {
        let overlay = overlay();
        let append = overlay.write_arrived(INO, None);
        let page = overlay.write_back_arrived(INO, 0..8);
        assert!(is_first(&append) && !is_first(&page));
        append.completed(5, LogIndex(20), 8, Bytes::from_static(b"end"));
        assert!(is_first(&page));
        assert_eq!(page.with_newer_writes(0, Bytes::from_static(b"12345\0\0\0")), "12345end");
    }

    #[tokio::test]
    async fn remembered_writes_are_limited_and_need_cached_pages() {
        let overlay = overlay();
        for round in 0..64 {
            write(&overlay, round << 20, &[1; 1 << 20], 20 + round);
        }
        let mut state = overlay.state.lock();
        assert!(state.bytes <= REMEMBERED_BYTES_MAX && state.bytes > REMEMBERED_BYTES_MAX / 2, "{}", state.bytes);
        assert_eq!(state.inodes[&INO].completed.len(), state.remembered.len());
        state.forget_old(Instant::now() + REMEMBERED_TIME);
        assert_eq!((state.bytes, state.remembered.len()), (0, 0));
        drop(state);
        overlay.closed(INO);
        write(&overlay, 0, b"new", 100);
        let state = overlay.state.lock();
        assert_eq!((state.bytes, state.inodes.len()), (0, 0));
    }

    #[tokio::test]
    async fn a_write_is_remembered_while_a_page_read_is_in_flight() {
        let overlay = overlay();
        let slow = overlay.page_read_arrived(INO, 0);
        write(&overlay, 0, b"new", 20);
        overlay.state.lock().forget_old(Instant::now() + REMEMBERED_TIME);
        assert_eq!(write_back(&overlay, 0, b"..."), "new");
        slow.completed(PAGE_BYTES, b"", LogIndex(19));
        drop(slow);
        overlay.state.lock().forget_old(Instant::now() + 3 * REMEMBERED_TIME);
        assert_eq!(write_back(&overlay, 0, b"..."), "...");
    }
}
