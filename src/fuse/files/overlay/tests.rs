use super::completed::WRITE_OVERHEAD_BYTES;
use super::records::REMEMBERED_BYTES_MAX;
use super::records::REMEMBERED_TIME;
use super::shared::Overlay;
use super::writes::PendingWrite;
use bytes::Bytes;
use futures_util::FutureExt;
use keelfs_fs::{Ino, LogIndex};
use std::sync::Arc;
use std::time::Instant;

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
    assert_eq!(write_back(&overlay, 0, &[[1; 8192], [0; 8192]].concat())[8192..8195], *b"end", "within a large page");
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
