//! Disk space: the reserve, full disks, compaction, and crashes during all of these.

use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use bytes::Bytes;

use super::super::disk::{Disk, DiskFile};
use super::super::{Body, Done, Entry, EntryId, Log, Options, StorageError, Threading};
use super::rig::snapshot;
use super::{SEGMENT_BYTES, append, body, callback, entry, open, purge};
use crate::disk::simulated::{SimulatedDisk, Survival};

fn segments(disk: &SimulatedDisk) -> usize {
    disk.list().unwrap().iter().filter(|name| name.ends_with(".seg")).count()
}

fn spares(disk: &SimulatedDisk) -> usize {
    disk.list().unwrap().iter().filter(|name| name.ends_with(".free")).count()
}

/// 600 entries of about 2 KB in several segments. All but the last few are purged.
fn purged() -> (SimulatedDisk, Vec<Entry>) {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    let entries: Vec<_> = (0..600).map(|i| entry(1, i, 60, 1500 + i as usize)).collect();
    entries.chunks(20).for_each(|chunk| append(&log, chunk).unwrap());
    log.save_committed(Some(entries[599].id));
    purge(&log, entries[590].id);
    drop(log);
    (disk.kill(), entries)
}

fn is_live(index: u64) -> bool {
    index.is_multiple_of(25)
}

fn expect_live_bodies(log: &Log, entries: &[Entry]) {
    for entry in entries.iter().filter(|entry| is_live(entry.id.index) || entry.id.index > 590) {
        let length = body(entry).len() as u32;
        assert_eq!(log.read_body(entry.id.index, 0, length).unwrap(), body(entry), "{}", entry.id.index);
    }
}

#[test]
fn mostly_dead_segments_are_compacted_and_removed() {
    let (disk, entries) = purged();
    let log = open(&disk, 2).unwrap();
    assert!(segments(&disk) >= 5);
    assert!(!log.reclaim(&is_live).unwrap(), "one round is enough");
    expect_live_bodies(&log, &entries);
    assert!(segments(&disk) <= 2, "{:?}", disk.list());
    assert!(matches!(log.read_body(7, 0, 10), Err(StorageError::NoBody { index: 7 })));
    let before = disk.counters();
    log.reclaim(&is_live).unwrap();
    assert!(disk.counters().bytes_written - before.bytes_written < 1000, "a body is moved twice");
    drop(log);
    let log = open(&disk.crash(Survival::Nothing), 3).unwrap();
    expect_live_bodies(&log, &entries);
    assert_eq!(log.entries(591, 600, usize::MAX, true).unwrap(), entries[591..]);
}

/// Repairs have their own kind of record, but their bodies are moved like those of entries.
#[test]
fn the_segment_of_a_repaired_body_is_compacted() {
    let (disk, entries) = (SimulatedDisk::new(), (0..600).map(|i| entry(1, i, 60, 1500)).collect::<Vec<_>>());
    let log = open(&disk, 1).unwrap();
    for chunk in entries.chunks(20) {
        append(&log, chunk).unwrap();
        if chunk[0].id.index == 200 {
            log.repair_entry(entries[25].clone(), Box::new(|_| ()));
        }
    }
    purge(&log, entries[590].id);
    drop(log);
    for log in [open(&disk.copy(), 2).unwrap(), open(&disk, 2).unwrap()] {
        assert!(!log.reclaim(&is_live).unwrap());
        expect_live_bodies(&log, &entries);
    }
    assert!(segments(&disk) <= 2, "{:?}", disk.list());
}

/// Two segments cannot be emptied, and hold more live bytes than one call moves. That must not ask for another call at
/// once.
#[test]
fn bodies_that_cannot_be_moved_do_not_ask_for_another_round() {
    const LARGE_SEGMENT_BYTES: u64 = 36 << 20;
    let disk = SimulatedDisk::new();
    let options = Options { segment_bytes: LARGE_SEGMENT_BYTES, cache_bytes: 0, seed: 1, threading: Threading::Pumped };
    let log = Log::open_on(Arc::new(disk.clone()), options).unwrap();
    // Too small for holes.
    let content = body(&entry(1, 0, 0, 65_000)).clone();
    let entry = |index| Entry { body: Body::Bytes(content.clone()), ..entry(1, index, 60, 0) };
    let entries: Vec<_> = (0..1200).map(entry).collect();
    entries.chunks(50).for_each(|chunk| append(&log, chunk).unwrap());
    purge(&log, entries[1199].id);
    // A bit less than half of each segment, which is 17 MiB.
    let is_live = |index: u64| index % 32 < 15;
    let names: Vec<_> = disk.list().unwrap().into_iter().filter(|name| name.ends_with(".seg")).collect();
    assert!(names.len() > 2, "{names:?}");
    for name in &names[..2] {
        // In the first two bodies, one of which is live.
        assert!(disk.flip_bit(name, 30_000, 1) && disk.flip_bit(name, 98_000, 1));
    }
    assert!(!log.reclaim(&is_live).unwrap());
    assert!(names.iter().all(|name| disk.list().unwrap().contains(name)));
}

#[test]
fn a_crash_at_any_step_of_a_compaction_loses_nothing_live() {
    let (disk, entries) = purged();
    let operations = {
        let disk = disk.copy();
        open(&disk, 2).unwrap().reclaim(&is_live).unwrap();
        disk.counters().operations
    };
    assert!(operations > 20, "{operations} changes");
    for at in 0..operations {
        for survival in [Survival::Nothing, Survival::Everything, Survival::Random(at)] {
            let disk = disk.copy();
            disk.halt_after(at);
            let log = open(&disk, 2);
            if let Ok(log) = &log {
                let _ = log.reclaim(&is_live);
            }
            drop(log);
            let disk = disk.crash(survival);
            let log = open(&disk, 3).unwrap();
            expect_live_bodies(&log, &entries);
            log.reclaim(&is_live).unwrap();
            expect_live_bodies(&log, &entries);
        }
    }
}

#[test]
fn a_damaged_body_stays_in_place_until_it_is_repaired() {
    let (disk, entries) = purged();
    let content = disk.content("0000000000000001.seg").unwrap();
    let bytes = body(&entries[25]);
    let at = content.windows(bytes.len()).position(|window| window == bytes).unwrap();
    assert!(disk.flip_bit("0000000000000001.seg", at as u64 + 9, 1));
    let log = open(&disk, 2).unwrap();
    log.reclaim(&is_live).unwrap();
    assert!(matches!(log.read_body(25, 0, 100), Err(StorageError::Damaged { index: Some(25), .. })));
    let (done, _) = callback();
    log.import_body(25, bytes.clone(), done);
    log.reclaim(&is_live).unwrap();
    expect_live_bodies(&log, &entries);
    assert!(segments(&disk) <= 2, "{:?}", disk.list());
}

/// A truncation or replacement during a reclaim is not durable yet, and a crash may undo it.
#[test]
fn only_durable_changes_free_space() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    let entries: Vec<_> = (0..12).map(|i| entry(1, i, 50, 66_000)).collect();
    entries.chunks(2).for_each(|chunk| append(&log, chunk).unwrap());
    purge(&log, entries[1].id);
    let log_too = log.clone();
    let truncated = std::cell::Cell::new(false);
    let truncate = |_| {
        if !truncated.replace(true) {
            log_too.truncate_after(Some(entries[2].id), Box::new(|_| ()));
        }
        true
    };
    log.reclaim(&truncate).unwrap();
    assert!(truncated.get());
    let log = open(&disk.crash(Survival::Everything), 2).unwrap();
    assert_eq!(log.entries(2, 12, usize::MAX, true).unwrap(), entries[2..]);

    let (disk, entries) = purged();
    let log = open(&disk, 2).unwrap();
    let (log_too, replaced) = (log.clone(), std::cell::Cell::new(false));
    let replace = |index| {
        if !replaced.replace(true) {
            for entry in &entries[..100] {
                log_too.import_body(entry.id.index, body(entry).clone(), Box::new(|_| ()));
            }
        }
        index < 100
    };
    log.reclaim(&replace).unwrap();
    let log = open(&disk.crash(Survival::Everything), 3).unwrap();
    for entry in &entries[..100] {
        assert_eq!(log.read_body(entry.id.index, 0, 100).unwrap(), body(entry).slice(..100));
    }
}

/// Keeping a segment as a spare needs a new name, and there may be no block for it. The slack is not used for that.
#[test]
fn dead_segments_are_removed_when_a_full_disk_has_no_block_for_a_new_name() {
    for has_slack in [false, true] {
        let (disk, _) = purged();
        let log = open(&disk, 2).unwrap();
        if has_slack {
            disk.create("slack").unwrap().preallocate(4096).unwrap();
        }
        disk.set_capacity(Some(disk_bytes(&disk)));
        log.reclaim(&|_| false).unwrap();
        assert!(segments(&disk) <= 2, "{:?}", disk.list());
        assert_eq!(disk.list().unwrap().contains(&"slack".into()), has_slack);
    }
}

/// The segment has lost its old name by then, and must not be looked up under it.
#[test]
fn a_segment_that_cannot_be_kept_as_a_spare_is_removed() {
    let (disk, entries) = purged();
    let log = open(&disk, 2).unwrap();
    disk.fail_sync_after(0, libc::EMFILE);
    log.reclaim(&|_| false).unwrap();
    assert_eq!(disk.fired().failed_syncs, 1);
    assert!(segments(&disk) <= 2, "{:?}", disk.list());
    assert!(!disk.list().unwrap().contains(&"0000000000000001.free".into()));
    let log = open(&disk.crash(Survival::Nothing), 3).unwrap();
    assert_eq!(log.entries(591, 600, usize::MAX, true).unwrap(), entries[591..]);
}

#[test]
fn holes_are_punched_also_if_a_segment_cannot_be_removed() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    append(&log, &[entry(1, 0, 9, 100)]).unwrap();
    // Three entries per segment. The first entry truncates the log, so its segment is removed only after a sync of the
    // directory.
    let entries: Vec<_> = (0..8).map(|i| entry(2, i, 9, 66_000)).collect();
    entries.iter().for_each(|entry| append(&log, std::slice::from_ref(entry)).unwrap());
    purge(&log, entries[7].id);
    drop(log);
    let log = open(&disk, 2).unwrap();
    disk.fail_sync_after(0, libc::EMFILE);
    assert!(log.reclaim(&|index| index == 4).is_err());
    assert_eq!(segments(&disk), 3);
    let second = disk.open("0000000000000002.seg").unwrap();
    assert!(second.allocated().unwrap() < SEGMENT_BYTES - 120_000, "entries 3 and 5 are still there");
    log.reclaim(&|index| index == 4).unwrap();
    assert!(!disk.list().unwrap().contains(&"0000000000000001.seg".into()));
    assert_eq!(log.read_body(4, 0, 66_000).unwrap(), body(&entries[4]));
}

/// Otherwise each leader that dies with uncommitted entries would permanently cost its disk a segment.
#[test]
fn a_truncation_keeps_its_segment_only_as_long_as_the_truncated_entries() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    // Four entries per segment.
    let of = |term, from, to| (from..to).map(|i| entry(term, i, 9, 60_000)).collect::<Vec<_>>();
    let (first, second) = (of(1, 0, 11), of(2, 10, 30));
    [&first, &second].into_iter().flatten().for_each(|entry| append(&log, std::slice::from_ref(entry)).unwrap());
    purge(&log, second[19].id);
    for log in [open(&disk.copy(), 2).unwrap(), log] {
        log.reclaim(&|index| index < 4).unwrap();
        assert_eq!(log.read_body(3, 0, 60_000).unwrap(), body(&first[3]));
    }
    assert_eq!(segments(&disk), 2, "{:?}", disk.list());
}

/// Deleting every fourth file on a full disk frees space, although no segment is mostly dead. On other disks it can
/// wait.
#[test]
fn a_full_disk_compacts_segments_with_few_dead_bodies() {
    const LARGE_SEGMENT_BYTES: u64 = 16 << 20;
    let content = body(&entry(1, 0, 0, 60_000)).clone();
    let entries: Vec<_> =
        (0..1200).map(|index| Entry { body: Body::Bytes(content.clone()), ..entry(1, index, 60, 0) }).collect();
    let is_live = |index: u64| !index.is_multiple_of(4);
    for is_full in [false, true] {
        let disk = SimulatedDisk::new();
        let options =
            Options { segment_bytes: LARGE_SEGMENT_BYTES, cache_bytes: 0, seed: 1, threading: Threading::Pumped };
        let log = Log::open_on(Arc::new(disk.clone()), options).unwrap();
        entries.chunks(50).for_each(|chunk| append(&log, chunk).unwrap());
        purge(&log, entries[1199].id);
        log.replenish().unwrap();
        if is_full {
            disk.set_capacity(Some(disk_bytes(&disk)));
        }
        let written = || disk.counters().bytes_written;
        let (before, were) = (written(), segments(&disk));
        while log.reclaim(&is_live).unwrap() {}
        assert_eq!(written() - before > 1 << 20, is_full);
        assert_eq!(segments(&disk) < were, is_full, "{were}, then {:?}", disk.list());
        for index in (0..1200).filter(|index| is_live(*index)) {
            assert_eq!(log.read_body(index, 0, 60_000).unwrap(), content);
        }
        let before = written();
        log.reclaim(&is_live).unwrap();
        assert!(written() - before < 1000, "a body is moved twice");
    }
}

/// A node that waits for a snapshot has imported small bodies, and most of their files are deleted before it gets one.
#[test]
fn discarded_imports_behind_the_entries_of_the_log_are_freed() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    let entries: Vec<_> = (0..5).map(|i| entry(1, i, 60, 1500)).collect();
    append(&log, &entries).unwrap();
    let content = |index| body(&entry(1, index, 0, 4000)).clone();
    (100..700).for_each(|index| log.import_body(index, content(index), callback().0));
    while log.pump() {}
    assert!(segments(&disk) >= 10, "{:?}", disk.list());
    let dead: Vec<_> = (0..700).filter(|index| !is_live(*index)).collect();
    log.discard_bodies(&dead);
    while log.reclaim(&|_| true).unwrap() {}
    assert!(segments(&disk) <= 3, "{:?}", disk.list());
    drop(log);
    let log = open(&disk.crash(Survival::Nothing), 2).unwrap();
    assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), entries);
    for index in (100..700).filter(|index| is_live(*index)) {
        assert_eq!(log.read_body(index, 0, 4000).unwrap(), content(index));
    }
}

#[test]
fn a_spare_with_a_name_that_is_not_durable_is_removed() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    // The sync of the directory, which follows that of the file.
    disk.fail_sync_after(1, libc::EMFILE);
    assert!(log.replenish().is_err());
    assert_eq!(spares(&disk), 0, "{:?}", disk.list());
    log.replenish().unwrap();
    assert_eq!(spares(&disk), 2);
}

#[test]
fn the_reserve_survives_a_full_disk_and_a_restart() {
    let (disk, entries) = purged();
    let log = open(&disk, 2).unwrap();
    log.replenish().unwrap();
    assert_eq!(spares(&disk), 2);
    assert!(log.free_space().free > SEGMENT_BYTES);

    // Another program fills the disk.
    disk.set_capacity(Some(disk_bytes(&disk)));
    assert!(
        log.free_space().free < SEGMENT_BYTES && log.free_space().with_reserve >= SEGMENT_BYTES,
        "{:?}",
        log.free_space()
    );
    drop(log);
    let disk = disk.kill();
    let log = open(&disk, 3).unwrap();
    assert_eq!(spares(&disk), 2, "the restart keeps them");

    // Write as many entries as the space with the reserve allows, then a vote.
    let mut next = 600;
    while log.free_space().with_reserve > 8000 {
        append(&log, &[entry(2, next, 100, 2000)]).unwrap();
        next += 1;
    }
    assert_eq!((log.free_space().free, spares(&disk)), (0, 1));
    let (done, voted) = callback();
    log.save_vote(Bytes::from_static(b"vote"), done);
    while log.pump() {}
    voted.recv().unwrap().unwrap();

    // Reclaim frees dead segments first, then compacts others. After that the reserve is complete again.
    log.reclaim(&is_live).unwrap();
    log.replenish().unwrap();
    expect_live_bodies(&log, &entries);
    assert_eq!(spares(&disk), 2);
    assert!(log.free_space().free >= SEGMENT_BYTES, "{:?}", log.free_space());
    drop(log);
    let log = open(&disk.crash(Survival::Nothing), 4).unwrap();
    assert_eq!(log.state().last.unwrap().index, next - 1);
}

/// A reclaim may take long. Spares that are used in the meantime must be replaced in the meantime.
#[test]
fn the_reserve_is_completed_during_a_reclaim() {
    let (disk, entries) = purged();
    let log = open(&disk, 2).unwrap();
    let filled = std::cell::OnceCell::new();
    let looked_at = |index| {
        filled.get_or_init(|| {
            let (log, (done, result)) = (log.clone(), std::sync::mpsc::channel());
            std::thread::spawn(move || done.send(log.replenish()));
            result.recv_timeout(Duration::from_secs(20)).expect("replenish does not wait for the reclaim").unwrap();
            spares(&disk)
        });
        is_live(index)
    };
    log.reclaim(&looked_at).unwrap();
    assert_eq!(filled.get(), Some(&2));
    log.replenish().unwrap();
    assert!((2..=3).contains(&spares(&disk)), "{:?}", disk.list());
    expect_live_bodies(&log, &entries);
}

#[test]
fn a_snapshot_on_a_full_disk_uses_the_reserve_except_its_last_segment() {
    let (disk, entries) = purged();
    let log = open(&disk, 2).unwrap();
    log.replenish().unwrap();
    disk.set_capacity(Some(0));
    let write = |index: usize, items| {
        let (meta, bytes) = snapshot(entries[index].id, items);
        log.write_snapshot(entries[index].id, meta, &mut bytes.map(Ok))
    };
    disk.set_capacity(Some(disk_bytes(&disk)));
    write(500, 20).unwrap();
    assert_eq!(spares(&disk), 1);
    assert_eq!(log.open_snapshot().unwrap().unwrap().last, entries[500].id);

    disk.set_capacity(Some(disk_bytes(&disk)));
    let error = write(510, 300).unwrap_err();
    assert!(error.is_full(), "{error}");
    assert_eq!(spares(&disk), 1, "the last one is for votes");
    assert_eq!(log.open_snapshot().unwrap().unwrap().last, entries[500].id, "the older snapshot is kept");
    assert!(!disk.list().unwrap().iter().any(|name| name.ends_with(".tmp")));
    append(&log, &[entry(2, 600, 100, 100)]).unwrap();
}

fn disk_bytes(disk: &SimulatedDisk) -> u64 {
    let names = disk.list().unwrap();
    names.iter().map(|name| disk.open(name).unwrap().allocated().unwrap()).sum()
}

/// Each power failure may leave a torn write. Some copies are kept, and a full disk does not prevent a start.
#[test]
fn few_copies_of_torn_writes_are_kept_and_none_on_a_full_disk() {
    let mut disk = SimulatedDisk::new();
    let copies = |disk: &SimulatedDisk| {
        let names = disk.list().unwrap();
        names.into_iter().filter(|name| name.starts_with("torn-")).collect::<Vec<_>>()
    };
    let mut newest = Vec::new();
    for round in 0..8 {
        let log = open(&disk, round).unwrap();
        log.replenish().unwrap();
        let next = log.state().last.map_or(0, |last| last.index + 1);
        if round == 7 {
            disk.set_capacity(Some(disk_bytes(&disk)));
        }
        append(&log, &[entry(1, next, 10, 3000)]).unwrap();
        let before = disk.counters();
        disk.fail_write_after(0, libc::EIO);
        assert!(append(&log, &[entry(1, next + 1, 10, 3000)]).is_err());
        assert!(disk.counters().writes > before.writes);
        drop(log);
        disk = disk.crash(Survival::Everything);
        let found = copies(&disk);
        assert!(found.len() <= 4, "{found:?}");
        if round < 7 {
            newest = found;
        }
    }
    // Also on a disk that can free nothing, because the last spare is kept.
    let poor = disk.copy();
    let spare = poor.list().unwrap().into_iter().find(|name| name.ends_with(".free")).unwrap();
    poor.remove(&spare).unwrap();
    poor.set_capacity(Some(disk_bytes(&poor)));
    for disk in [disk, poor] {
        let log = open(&disk, 9).unwrap();
        assert_eq!(log.state().last.unwrap().index, 7);
        assert_eq!(copies(&disk).len(), 4, "{:?} after {newest:?}", copies(&disk));
        append(&log, &[entry(1, 8, 10, 3000)]).unwrap();
    }
}

/// A disk that stops the log between the two halves of a batch: after a sync of the directory for a new segment, the
/// next sync of a file waits. It can also stop twice after an allocation.
#[derive(Clone)]
struct HalfwayDisk {
    disk: SimulatedDisk,
    armed: Arc<AtomicBool>,
    rolled: Arc<AtomicBool>,
    stops_allocation: Arc<AtomicBool>,
    halfway: Arc<Barrier>,
}

struct HalfwayFile {
    file: Arc<dyn DiskFile>,
    disk: HalfwayDisk,
}

impl HalfwayDisk {
    fn file(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(HalfwayFile { file, disk: self.clone() })
    }
}

impl Disk for HalfwayDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.file(self.disk.open(name)?))
    }
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.file(self.disk.create(name)?))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }
    fn sync_dir(&self) -> io::Result<()> {
        self.rolled.store(self.armed.load(Ordering::SeqCst), Ordering::SeqCst);
        self.disk.sync_dir()
    }
    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
    fn path_of(&self, name: &str) -> String {
        self.disk.path_of(name)
    }
}

impl DiskFile for HalfwayFile {
    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        let allocated = self.file.preallocate(bytes);
        if self.disk.stops_allocation.swap(false, Ordering::SeqCst) {
            self.disk.halfway.wait();
            self.disk.halfway.wait();
        }
        allocated
    }
    fn write_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        self.file.write_at(offset, slices)
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, buffer)
    }
    fn sync_data(&self) -> io::Result<()> {
        if self.disk.rolled.swap(false, Ordering::SeqCst) {
            self.disk.armed.store(false, Ordering::SeqCst);
            self.disk.halfway.wait();
            // Gives the reclaim time to begin. It then waits for this batch.
            std::thread::sleep(Duration::from_millis(300));
        }
        self.file.sync_data()
    }
    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.file.punch_hole(offset, bytes)
    }
    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
    fn allocated(&self) -> io::Result<u64> {
        self.file.allocated()
    }
}

fn open_halfway(disk: &SimulatedDisk) -> (HalfwayDisk, Log) {
    let (armed, rolled, halfway) = (Arc::default(), Arc::default(), Arc::new(Barrier::new(2)));
    let disk = HalfwayDisk { disk: disk.clone(), armed, rolled, stops_allocation: Arc::default(), halfway };
    let options = Options { segment_bytes: SEGMENT_BYTES, cache_bytes: 0, seed: 1, threading: Threading::Own };
    (disk.clone(), Log::open_on(Arc::new(disk), options).unwrap())
}

fn wait(call: impl Fn(Done)) {
    let (done, result) = callback();
    call(done);
    result.recv().unwrap().unwrap();
}

/// The last free bytes of the disk are being turned into a spare while the log needs a segment.
#[test]
fn a_new_segment_waits_for_a_spare_in_progress() {
    let disk = SimulatedDisk::new();
    let (halfway, log) = open_halfway(&disk);
    wait(|done| log.append((0..4).map(|i| entry(1, i, 10, 60_000)).collect(), done));
    disk.set_capacity(Some(disk_bytes(&disk) + SEGMENT_BYTES + SEGMENT_BYTES / 8));
    halfway.armed.store(true, Ordering::SeqCst);
    halfway.sync_dir().unwrap();
    let making = std::thread::spawn({
        let log = log.clone();
        move || log.replenish()
    });
    halfway.halfway.wait();
    wait(|done| log.append(vec![entry(1, 4, 10, 60_000)], done));
    making.join().unwrap().unwrap();
}

#[test]
fn the_space_of_a_spare_counts_while_it_is_allocated() {
    let disk = SimulatedDisk::new();
    let (halfway, log) = open_halfway(&disk);
    disk.set_capacity(Some(10 * SEGMENT_BYTES));
    log.replenish().unwrap();
    wait(|done| log.append((0..6).map(|i| entry(1, i, 10, 60_000)).collect(), done));
    let before = log.free_space();
    halfway.stops_allocation.store(true, Ordering::SeqCst);
    std::thread::scope(|scope| {
        scope.spawn(|| log.replenish().unwrap());
        halfway.halfway.wait();
        let during = log.free_space();
        halfway.halfway.wait();
        assert_eq!(during, before);
    });
    assert_eq!(log.free_space(), before);
}

/// The log is empty, as after the install of a snapshot, and the next batch crosses the end of a segment. Its first
/// half is durable before the index has its positions.
#[test]
fn a_reclaim_keeps_a_segment_with_half_of_a_batch() {
    let disk = SimulatedDisk::new();
    let (halfway, log) = open_halfway(&disk);
    wait(|done| log.append(vec![entry(1, 0, 10, 100_000)], done));
    wait(|done| log.purge(EntryId { term: 2, node: 9, index: 10 }, done));
    let batch: Vec<_> = (11..15).map(|i| entry(2, i, 10, 60_000)).collect();
    halfway.armed.store(true, Ordering::SeqCst);
    let (done, appended) = callback();
    log.append(batch.clone(), done);
    halfway.halfway.wait();
    log.reclaim(&|_| false).unwrap();
    appended.recv().unwrap().unwrap();
    assert_eq!(log.entries(11, 99, usize::MAX, true).unwrap(), batch);
    drop(log);
    let log = open(&disk.crash(Survival::Nothing), 2).unwrap();
    assert_eq!(log.entries(11, 99, usize::MAX, true).unwrap(), batch);
}
