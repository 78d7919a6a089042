//! Failing writes and syncs, full disks, and corruption.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use super::super::disk::Disk;
use super::super::segment::Segment;
use super::super::{Entry, EntryId, Log, StorageError, Threading};
use super::rig::snapshot;
use super::{SEGMENT_BYTES, append, body, callback, entry, header_of, last_segment, open, open_with, purge, written};
use crate::disk::simulated::{SimulatedDisk, Survival};
use crate::segment::format::RecordKind;
use crate::segment::scan::scan;

#[test]
fn after_a_failed_sync_nothing_is_acknowledged_or_retried() {
    for errno in [libc::EIO, libc::ENOSPC] {
        let disk = SimulatedDisk::new();
        let log = open(&disk, 1).unwrap();
        let failures = Arc::new(AtomicUsize::new(0));
        let count = failures.clone();
        log.on_failure(Box::new(move |_| {
            count.fetch_add(1, Ordering::SeqCst);
        }));
        let entries: Vec<_> = (0..4).map(|i| entry(1, i, 10, 1000)).collect();
        append(&log, &entries[..1]).unwrap();
        disk.fail_sync_after(0, errno);
        let (done, second) = callback();
        log.append(entries[1..2].to_vec(), done);
        let (done, third) = callback();
        log.append(entries[2..3].to_vec(), done);
        assert!(!log.pump());
        let counters = disk.counters();
        assert!(matches!(&*second.recv().unwrap().unwrap_err(), StorageError::Io { operation: "sync", .. }));
        assert!(third.recv().unwrap().is_err());
        assert!(append(&log, &entries[3..4]).is_err());
        let (done, vote) = callback();
        log.save_vote(Bytes::from_static(b"v"), done);
        assert!(vote.recv().unwrap().is_err());
        assert!(log.reclaim(&|_| true).is_err());
        assert_eq!(log.state().durable, Some(entries[0].id));
        assert_eq!(log.entries(0, 9, usize::MAX, true).unwrap(), entries[..3], "reads continue");
        drop(log);
        assert_eq!(failures.load(Ordering::SeqCst), 1);
        assert_eq!(disk.counters().writes, counters.writes, "no write after the failure");
        assert_eq!(disk.counters().syncs, counters.syncs, "no sync after the failure");

        // The page cache still shows the lost batch. The data that the next process serves must survive a power
        // failure.
        let disk = disk.kill();
        let log = open(&disk, 2).unwrap();
        let held = log.entries(0, 9, usize::MAX, true).unwrap();
        assert!(!held.is_empty());
        let log = open(&disk.crash(Survival::Nothing), 3).unwrap();
        assert_eq!(log.entries(0, 9, usize::MAX, true).unwrap(), held);
    }
}

#[test]
fn a_failed_write_closes_the_log_and_the_next_start_recovers() {
    for at in 0..3 {
        let disk = SimulatedDisk::new();
        let log = open_with(&disk, 1, Threading::Own).unwrap();
        let entries: Vec<_> = (0..20).map(|i| entry(1, i, 10, 66_000)).collect();
        disk.fail_write_after(at, libc::EIO);
        let receivers: Vec<_> = (entries.iter())
            .map(|entry| {
                let (done, result) = callback();
                log.append(vec![entry.clone()], done);
                result
            })
            .collect();
        let good = receivers.iter().take_while(|result| result.recv().unwrap().is_ok()).count();
        assert!(good < 20);
        assert!(receivers[good + 1..].iter().all(|result| result.recv().unwrap().is_err()), "in order");
        drop(log);
        let log = open(&disk.crash(Survival::Random(at)), 2).unwrap();
        assert_eq!(log.entries(0, good as u64, usize::MAX, true).unwrap(), entries[..good]);
    }
}

#[test]
fn a_full_disk_fails_cleanly_and_recovers_when_there_is_space() {
    let (disk, entries) = written();
    let log = open(&disk, 2).unwrap();
    disk.set_capacity(Some(4 * SEGMENT_BYTES));
    let more: Vec<_> = (12..40).map(|i| entry(1, i, 50, 66_000)).collect();
    let good = more.iter().take_while(|entry| append(&log, std::slice::from_ref(entry)).is_ok()).count();
    assert!(good < more.len());
    drop(log);
    let disk = disk.crash(Survival::Nothing);
    disk.set_capacity(Some(6 * SEGMENT_BYTES));
    let log = open(&disk, 3).unwrap();
    assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), [&entries[..], &more[..good]].concat());
    append(&log, &more[good..good + 3]).unwrap();
}

/// Check that each entry reads correctly or as damaged. Returns the number of damaged ones.
fn read_all(log: &Log, entries: &[Entry]) -> usize {
    let mut damaged = 0;
    for entry in entries {
        let index = entry.id.index;
        match log.entries(index, index + 1, usize::MAX, true) {
            Ok(read) => assert_eq!(read, std::slice::from_ref(entry)),
            Err(StorageError::Damaged { index: Some(at), .. }) => {
                assert_eq!(at, index);
                damaged += 1;
            }
            Err(other) => panic!("{other}"),
        }
        match log.read_body(index, 0, body(entry).len() as u32) {
            Ok(bytes) => assert_eq!(bytes, body(entry)),
            Err(StorageError::Damaged { .. }) => {}
            Err(other) => panic!("{other}"),
        }
    }
    damaged
}

#[test]
fn a_flipped_bit_is_never_served_and_never_cut() {
    let (disk, entries) = written();
    let names = disk.list().unwrap();
    let (mut refused, mut detected, mut harmless) = (0, 0, 0);
    for (i, name) in names.iter().enumerate() {
        let bytes = disk.content(name).unwrap();
        let end = bytes.len() - bytes.iter().rev().take_while(|byte| **byte == 0).count();
        // Every byte near the start and the end, where headers and Seal records are, and samples of the bodies between
        // them.
        let offsets = (0..1500).chain((1500..end).step_by(601)).chain(end.saturating_sub(400)..end);
        for offset in offsets {
            let disk = disk.copy();
            assert!(disk.flip_bit(name, offset as u64, (offset + i) as u8));
            match open(&disk, 2) {
                Ok(log) => {
                    assert_eq!(log.state().last, Some(entries[11].id), "{name} {offset}: cut");
                    assert_eq!(log.vote().unwrap(), "vote");
                    match read_all(&log, &entries) {
                        0 => harmless += 1,
                        _ => detected += 1,
                    }
                }
                Err(StorageError::Damaged { file, .. }) => {
                    assert_eq!(&file, name);
                    refused += 1;
                }
                Err(other) => panic!("{name} {offset}: {other}"),
            }
        }
    }
    assert!(
        refused > 300 && detected > 1500 && harmless > 100,
        "{refused} refused, {detected} detected, {harmless} harmless"
    );
}

/// Headers and trailer prove that nothing else is missing, and the content of the segment can still be moved.
#[test]
fn a_damaged_seal_loses_nothing_and_its_segment_can_be_compacted() {
    let (disk, entries) = written();
    let (name, content) = ("0000000000000001.seg", disk.content("0000000000000001.seg").unwrap());
    let trailer: &[u8; 64] = content[content.len() - 64..].try_into().unwrap();
    let seal = u32::from_le_bytes([trailer[12], trailer[13], trailer[14], trailer[15]]) as u64;
    for at in (seal..seal + 64).chain([seal + 64]) {
        let disk = disk.copy();
        assert!(disk.flip_bit(name, at, at as u8));
        let log = open(&disk, 2).unwrap();
        assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), entries);
        purge(&log, entries[11].id);
        log.reclaim(&|index| index == 1).unwrap();
        assert!(!disk.list().unwrap().contains(&name.into()), "byte {}", at - seal);
        assert_eq!(log.read_body(1, 0, 400).unwrap(), body(&entries[1]));
    }
    // If the record before the Seal is damaged too, an entry is missing. Without the trailer, that cannot be excluded.
    let last = entries.iter().rfind(|entry| content.windows(50).any(|window| window == entry.command)).unwrap();
    for other in [header_of(&disk, name, last) + 20, SEGMENT_BYTES - 60] {
        let disk = disk.copy();
        assert!(disk.flip_bit(name, seal + 20, 1) && disk.flip_bit(name, other, 1));
        assert!(matches!(open(&disk, 2), Err(StorageError::Damaged { .. })), "offset {other}");
    }
}

/// No later entry shows what is missing, but later records prove that the entry was durable.
#[test]
fn the_last_entry_is_never_cut_when_a_later_record_proves_it_durable() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    let entries: Vec<_> = (0..4).map(|i| entry(1, i, 50, 300)).collect();
    entries.iter().for_each(|entry| append(&log, std::slice::from_ref(entry)).unwrap());
    drop(log);
    let name = "0000000000000001.seg";
    let at = header_of(&disk, name, &entries[3]);
    let (mut refused, mut accepted) = (0, 0);
    for byte in 0..64 {
        let disk = disk.copy();
        assert!(disk.flip_bit(name, at + byte, byte as u8));
        match open(&disk, 2) {
            Ok(log) => {
                assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), entries, "byte {byte}: cut");
                accepted += 1;
            }
            Err(StorageError::Damaged { file, offset, index, .. }) => {
                assert_eq!((file.as_str(), offset, index), (name, at, Some(3)));
                refused += 1;
            }
            Err(other) => panic!("byte {byte}: {other}"),
        }
    }
    assert_eq!((refused, accepted), (64, 0));
}

/// A mark only reports what is committed, and so do later marks.
#[test]
fn a_damaged_mark_loses_nothing() {
    let (disk, entries) = written();
    let name = last_segment(&disk);
    let segment = Segment::open(disk.open(&name).unwrap(), name.clone()).unwrap();
    let records = scan(&segment).unwrap().records;
    let mut pairs = records.iter().zip(&records[1..]);
    let (mark, _) =
        pairs.find(|(a, b)| (a.header.kind, b.header.kind) == (RecordKind::Mark, RecordKind::Entry)).unwrap();
    assert!(disk.flip_bit(&name, mark.position.command_at(), 1));
    let log = open(&disk, 2).unwrap();
    assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), entries);
    assert_eq!((log.vote().unwrap(), log.committed()), ("vote".into(), Some(entries[11].id)));
}

#[test]
fn damaged_entries_that_a_snapshot_covers_are_purged() {
    let (disk, entries) = written();
    let name = "0000000000000001.seg";
    // First the trailer, so that the headers are read; then the header of an entry.
    assert!(disk.flip_bit(name, SEGMENT_BYTES - 60, 0));
    let at = header_of(&disk, name, &entries[2]);
    assert!(disk.flip_bit(name, at + 20, 3));
    match open(&disk.copy(), 2) {
        Err(StorageError::Damaged { file, offset, index, .. }) => {
            assert_eq!((file.as_str(), offset, index), (name, at, Some(2)));
        }
        other => panic!("{:?}", other.map(|log| log.state())),
    }
    let snapshot_disk = disk.copy();
    {
        let other = SimulatedDisk::new();
        let log = open(&other, 1).unwrap();
        log.write_snapshot(entries[4].id, Bytes::new(), &mut std::iter::empty()).unwrap();
        let bytes = other.content(&format!("snapshot-{:020}", 4)).unwrap();
        let file = snapshot_disk.create(&format!("snapshot-{:020}", 4)).unwrap();
        file.write_at(0, &mut [std::io::IoSlice::new(&bytes)]).unwrap();
    }
    let log = open(&snapshot_disk, 2).unwrap();
    assert_eq!(log.state().last_purged, Some(entries[4].id));
    assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), entries[5..]);
    assert_eq!(log.read_body(0, 0, 66_000).unwrap(), body(&entries[0]));
    assert!(matches!(log.read_body(2, 0, 1), Err(StorageError::NoBody { index: 2 })));
}

#[test]
fn a_damaged_body_is_repaired_by_an_import() {
    let (disk, entries) = written();
    let log = open(&disk, 2).unwrap();
    let at = header_of(&disk, "0000000000000001.seg", &entries[1]);
    assert!(disk.flip_bit("0000000000000001.seg", at + 64 + 4 + 50 + 17, 1));
    assert!(matches!(log.read_body(1, 0, 400), Err(StorageError::Damaged { index: Some(1), .. })));
    assert!(matches!(log.entries(1, 2, 9999, true), Err(StorageError::Damaged { index: Some(1), .. })));
    let (done, _) = callback();
    log.import_body(1, body(&entries[1]).clone(), done);
    for _ in 0..2 {
        assert_eq!(log.read_body(1, 0, 400).unwrap(), body(&entries[1]));
        assert_eq!(log.entries(1, 2, 9999, true).unwrap(), entries[1..2]);
        while log.pump() {}
    }
    // An import with other bytes repairs nothing.
    let (done, _) = callback();
    log.import_body(1, Bytes::from(vec![7; 400]), done);
    assert!(log.read_body(1, 0, 400).is_err());
}

#[test]
fn a_damaged_snapshot_is_an_error_only_if_the_log_was_purged() {
    let (disk, entries) = written();
    let log = open(&disk, 2).unwrap();
    let items: Vec<Bytes> = (0..3).map(|i| Bytes::from(vec![i; 1000])).collect();
    log.write_snapshot(entries[5].id, Bytes::from_static(b"meta"), &mut items.clone().into_iter().map(Ok)).unwrap();
    let name = format!("snapshot-{:020}", 5);
    let length = disk.content(&name).unwrap().len() as u64;
    let read = |log: &Log| {
        let reader = log.open_snapshot()?.map(|reader| (reader.last, reader.meta.clone(), reader.collect::<Vec<_>>()));
        Ok::<_, StorageError>(reader)
    };
    let (last, meta, held) = read(&log).unwrap().unwrap();
    assert_eq!((last, &meta[..]), (entries[5].id, &b"meta"[..]));
    assert_eq!(held.into_iter().collect::<Result<Vec<_>, _>>().unwrap(), items);
    let mut older = log.clone();
    for purged in [false, true] {
        if purged {
            purge(&log, entries[3].id);
        }
        for offset in 0..length {
            disk.flip_bit(&name, offset, 5);
            match (purged, read(&older)) {
                (false, Ok(None)) | (true, Err(StorageError::Damaged { .. })) => {}
                (_, other) => panic!("byte {offset}: {other:?}"),
            }
            disk.flip_bit(&name, offset, 5);
        }
        older = log.clone();
    }
}

/// Raft reads the id of the newest snapshot while it applies entries, repeatedly if a peer that needs it cannot be
/// reached.
#[test]
fn the_id_of_the_newest_snapshot_is_in_memory_until_its_file_is_found_damaged() {
    let (disk, entries) = written();
    let log = open(&disk, 2).unwrap();
    let newest = || log.newest_snapshot().map(|newest| newest.map(|newest| newest.last));
    assert_eq!(newest().unwrap(), None);
    let write = |index: usize| {
        let known = newest().unwrap();
        let mut items = (0..3).map(|i| {
            assert_eq!(newest().unwrap(), known, "no call waits for the next snapshot");
            Ok(Bytes::from(vec![i; 1000]))
        });
        log.write_snapshot(entries[index].id, Bytes::from_static(b"meta"), &mut items).unwrap();
        assert_eq!(newest().unwrap(), Some(entries[index].id));
    };
    // The first call in a directory without a snapshot lists its files.
    log.write_snapshot(entries[4].id, Bytes::new(), &mut std::iter::empty()).unwrap();
    purge(&log, entries[3].id);
    // In the header, and in an item.
    for offset in [20, 100] {
        write(5);
        assert!(disk.flip_bit(&format!("snapshot-{:020}", 5), offset, 5));
        assert_eq!(newest().unwrap(), Some(entries[5].id));
        assert!(matches!(log.verify_snapshot(), Err(StorageError::Damaged { .. })));
        assert!(matches!(newest(), Err(StorageError::Damaged { .. })), "the file is read until there is a new one");
        log.write_snapshot(entries[5].id, Bytes::new(), &mut std::iter::empty()).unwrap();
        assert_eq!(newest().unwrap(), Some(entries[5].id));
    }
    log.write_snapshot(entries[4].id, Bytes::new(), &mut std::iter::empty()).unwrap();
    assert_eq!(newest().unwrap(), Some(entries[5].id), "an older snapshot does not become the newest");
}

#[test]
fn the_error_for_an_unknown_format_names_both_versions() {
    let (disk, entries) = written();
    let log = open(&disk, 2).unwrap();
    log.write_snapshot(entries[5].id, Bytes::new(), &mut std::iter::empty()).unwrap();
    drop(log);
    for name in ["0000000000000002.seg", &format!("snapshot-{:020}", 5)] {
        let mut header = disk.content(name).unwrap()[..64].to_vec();
        header[8..12].copy_from_slice(&7u32.to_le_bytes());
        let crc = crc32c::crc32c(&header[..60]).to_le_bytes();
        header[60..64].copy_from_slice(&crc);
        let disk = disk.copy();
        disk.open(name).unwrap().write_at(0, &mut [std::io::IoSlice::new(&header)]).unwrap();
        let refused = match open(&disk, 3) {
            Ok(log) => log.open_snapshot().map(drop).unwrap_err(),
            Err(error) => error,
        };
        assert_eq!(refused.to_string(), format!("{name}: format 7, this build reads 2"));
    }
}

#[test]
fn records_that_were_cut_off_never_come_back() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    append(&log, &[entry(1, 0, 20, 100)]).unwrap();
    let (done, _) = callback();
    log.append(vec![entry(1, 1, 20, 100), entry(1, 2, 20, 100)], done);
    log.pump();
    let disk = disk.copy();
    let at = header_of(&disk, "0000000000000001.seg", &entry(1, 1, 20, 100));
    assert!(disk.flip_bit("0000000000000001.seg", at + 70, 1));
    let log = open(&disk, 2).unwrap();
    assert_eq!(log.state().last.map(|last| last.index), Some(0));
    assert!(disk.list().unwrap().contains(&format!("torn-1-{at}")));
    // Exactly as long as the entry that was cut off, so that the old record 2 would follow it.
    let (done, _) = callback();
    log.append(vec![entry(2, 1, 20, 100)], done);
    log.pump();
    let log = open(&disk.copy(), 3).unwrap();
    assert_eq!(log.state().last, Some(entry(2, 1, 20, 100).id));
}

/// If there is a Seal but no next segment, the log continues in place of the Seal. If a crash then loses a part of the
/// next batch, the Seal must not hide the rest of that batch from recovery.
#[test]
fn torn_writes_over_a_seal_never_come_back() {
    let lost = [entry(1, 4, 20, 300), entry(1, 5, 20, 600)];
    for sector in 0..64 {
        let disk = SimulatedDisk::new();
        let log = open(&disk, 1).unwrap();
        (0..4).for_each(|i| append(&log, &[entry(1, i, 20, 60_000)]).unwrap());
        // The power fails before the next segment is created, and everything that was written survives.
        let (done, _) = callback();
        log.append(vec![entry(1, 4, 20, 60_000)], done);
        disk.halt_after(4);
        while log.pump() {}
        let disk = disk.crash(Survival::Everything);
        let log = open(&disk, 2).unwrap();
        assert_eq!(log.state().last.map(|last| last.index), Some(3));
        assert_eq!(disk.list().unwrap().len(), 1);

        let (done, _) = callback();
        log.append(lost.to_vec(), done);
        disk.halt_after(1);
        while log.pump() {}
        let disk = disk.crash(Survival::Subset(!(1 << sector)));
        let log = open(&disk, 3).unwrap();
        let kept = log.entries(4, 99, usize::MAX, true).unwrap();
        assert!(lost.starts_with(&kept));

        let again: Vec<_> = kept.iter().cloned().chain([entry(2, 4 + kept.len() as u64, 20, 300)]).collect();
        append(&log, &again[kept.len()..]).unwrap();
        let log = open(&disk.crash(Survival::Nothing), 4).unwrap();
        assert_eq!(log.entries(4, 99, usize::MAX, true).unwrap(), again, "without sector {sector}");
    }
}

#[test]
fn a_truncated_body_never_comes_back() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    // The first segment holds a live body, and one that a record in the second segment truncates.
    let old: Vec<_> =
        [66_000, 400, 66_000, 66_000, 66_000].iter().zip(0..).map(|(size, i)| entry(1, i, 9, *size)).collect();
    old.iter().for_each(|entry| append(&log, std::slice::from_ref(entry)).unwrap());
    let (done, _) = callback();
    log.truncate_after(Some(old[0].id), done);
    let new: Vec<_> = (1..9).map(|i| entry(2, i, 9, if i == 1 { 0 } else { 66_000 })).collect();
    new.iter().for_each(|entry| append(&log, std::slice::from_ref(entry)).unwrap());
    log.save_committed(Some(EntryId { index: 100, ..new[7].id }));
    assert_eq!(log.committed(), Some(new[7].id), "at most what is durable");
    purge(&log, new[7].id);
    log.reclaim(&|index| index == 0).unwrap();
    for log in [log, open(&disk.copy(), 2).unwrap()] {
        assert!(matches!(log.read_body(1, 0, 400), Err(StorageError::NoBody { index: 1 })));
        assert_eq!(log.read_body(0, 0, 66_000).unwrap(), body(&old[0]));
    }
}

/// Like the previous test, but one reclaim removes the older segment, the next one removes the segment with the
/// truncation, and the power fails before either is durable.
#[test]
fn a_truncated_body_never_comes_back_after_two_reclaims() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    let old: Vec<_> = (0..5).map(|i| entry(1, i, 9, 60_000)).collect();
    old.iter().for_each(|entry| append(&log, std::slice::from_ref(entry)).unwrap());
    let (done, _) = callback();
    log.truncate_after(Some(old[0].id), done);
    let new: Vec<_> = (1..9).map(|i| entry(2, i, 9, if i == 1 { 0 } else { 60_000 })).collect();
    new.iter().for_each(|entry| append(&log, std::slice::from_ref(entry)).unwrap());
    log.save_committed(Some(new[7].id));
    purge(&log, new[7].id);
    log.replenish().unwrap();
    log.reclaim(&|index| index > 1).unwrap();
    log.reclaim(&|index| index > 6).unwrap();
    assert!(!disk.list().unwrap().contains(&"0000000000000002.seg".into()));
    assert!(disk.unsynced_pieces() > 0);
    for these in 0..1 << disk.unsynced_pieces() {
        let log = open(&disk.copy().crash(Survival::Subset(these)), 2).unwrap();
        assert!(matches!(log.read_body(1, 0, 60_000), Err(StorageError::NoBody { index: 1 })), "{these:b}");
    }
}

/// A node with a slow disk is killed between its snapshot and the purge. It holds what the snapshot covers, and must
/// not be mistaken for an old copy of itself.
#[test]
fn the_reach_of_a_log_includes_its_snapshot() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    assert_eq!(log.highest_index(), 0);
    append(&log, &(0..3).map(|i| entry(1, i, 9, 100)).collect::<Vec<_>>()).unwrap();
    assert_eq!(log.highest_index(), 2);
    let last = entry(1, 10, 0, 0).id;
    let (done, _) = callback();
    log.purge(last, done);
    let (meta, items) = snapshot(last, 3);
    log.write_snapshot(last, meta, &mut items.map(Ok)).unwrap();
    let log = open(&disk.crash(Survival::Nothing), 2).unwrap();
    assert_eq!(log.state().last.map(|last| last.index), Some(2), "the purge is lost");
    assert_eq!(log.highest_index(), 10);
}
