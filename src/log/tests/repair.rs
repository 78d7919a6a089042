//! Damage is found, and intact copies replace it permanently.

use bytes::Bytes;

use super::super::{Body, Entry, EntryId, Log, StorageError};
use super::{append, body, callback, entry, header_of, last_segment, open, open_with_peer, purge, written};
use crate::disk::simulated::{SimulatedDisk, Survival};

const FIRST: &str = "0000000000000001.seg";

fn repair(log: &Log, entry: &Entry) {
    let (done, result) = callback();
    log.repair_entry(entry.clone(), done);
    while log.pump() {}
    result.recv().unwrap().unwrap();
}

/// The indexes that a scrub of the whole log reports as damaged.
fn damaged(log: &Log) -> Vec<u64> {
    let mut found = Vec::new();
    let mut next = log.next_stored(0);
    while let Some(index) = next {
        match log.verify(index) {
            Ok(_) => {}
            Err(StorageError::Damaged { index: Some(at), .. }) if at == index => found.push(index),
            Err(other) => panic!("entry {index}: {other}"),
        }
        next = log.next_stored(index + 1);
    }
    found
}

#[test]
fn a_scrub_finds_every_flipped_bit_of_a_record() {
    let (disk, entries) = written();
    let log = open(&disk, 2).unwrap();
    assert!(damaged(&log).is_empty());
    for index in [0usize, 1] {
        let at = header_of(&disk, FIRST, &entries[index]);
        let table = 4 * body(&entries[index]).len().div_ceil(16 << 10) as u64;
        let command = at + 64 + table;
        let content = disk.content(FIRST).unwrap();
        let in_body = content.windows(64).position(|w| w == &body(&entries[index])[..64]).unwrap() as u64;
        for offset in (at..at + 64).chain([at + 64, command, command + 49, in_body, in_body + 399]) {
            disk.flip_bit(FIRST, offset, 3);
            assert_eq!(damaged(&log), [index as u64], "byte {}", offset - at);
            disk.flip_bit(FIRST, offset, 3);
        }
    }
}

#[test]
fn a_repaired_entry_is_intact_after_a_crash_and_nothing_else_changes() {
    let (disk, entries) = written();
    let at = header_of(&disk, FIRST, &entries[0]);
    for offset in [at + 20, at + 64, at + 64 + 20 + 7] {
        let disk = disk.copy();
        assert!(disk.flip_bit(FIRST, offset, 1));
        let log = open(&disk, 2).unwrap();
        assert!(log.entries(0, 1, usize::MAX, true).is_err());
        assert!(log.accepts_entry(&entries[0]).unwrap());
        repair(&log, &entries[0]);
        let check = |log: Log| {
            assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), entries);
            assert_eq!(log.read_body(0, 0, 66_000).unwrap(), body(&entries[0]));
            assert!(damaged(&log).is_empty());
            assert_eq!((log.state().last, log.vote().unwrap()), (Some(entries[11].id), "vote".into()));
        };
        check(log);
        check(open(&disk.crash(Survival::Nothing), 3).unwrap());
    }
}

#[test]
fn only_a_copy_of_the_same_entry_is_accepted() {
    let (disk, entries) = written();
    let log = open(&disk, 2).unwrap();
    let good = &entries[0];
    let id = |id: EntryId| Entry { id, ..good.clone() };
    let flipped = |bytes: &Bytes| -> Bytes { bytes.iter().enumerate().map(|(i, b)| b ^ u8::from(i == 5)).collect() };
    let others = [
        id(EntryId { term: 2, ..good.id }),
        id(EntryId { node: 4, ..good.id }),
        id(EntryId { index: 3, ..good.id }),
        Entry { command: good.command.slice(1..), ..good.clone() },
        Entry { command: flipped(&good.command), ..good.clone() },
        Entry { body: Body::Bytes(flipped(body(good))), ..good.clone() },
        Entry { body: Body::Bytes(body(good).slice(1..)), ..good.clone() },
        Entry { body: Body::Absent(66_000), ..good.clone() },
    ];
    for other in others {
        assert!(!log.accepts_entry(&other).unwrap(), "{:?}", other.id);
    }
    assert!(log.accepts_entry(good).unwrap());
    assert!(!log.accepts_body(0, &flipped(body(good))).unwrap());
    assert!(log.accepts_body(0, body(good)).unwrap());
}

#[test]
fn a_repaired_entry_can_be_truncated_and_purged() {
    let (disk, entries) = written();
    let log = open(&disk, 2).unwrap();
    repair(&log, &entries[3]);
    repair(&log, &entries[10]);
    // The repaired copy of entry 3 is stored behind entries 4 to 11. Purging up to entry 2 must not remove any of them.
    purge(&log, entries[2].id);
    log.reclaim(&|_| false).unwrap();
    assert_eq!(open(&disk.copy(), 3).unwrap().entries(3, 99, usize::MAX, true).unwrap(), entries[3..]);
    let (done, _) = callback();
    log.truncate_after(Some(entries[8].id), done);
    let newer = entry(2, 9, 50, 300);
    append(&log, std::slice::from_ref(&newer)).unwrap();
    drop(log);
    let log = open(&disk.copy(), 3).unwrap();
    assert_eq!(log.entries(3, 99, usize::MAX, true).unwrap(), [&entries[3..9], &[newer]].concat());
    // A copy of an entry that is not in the log is ignored.
    repair(&log, &entries[10]);
    assert_eq!(log.state().last.map(|last| last.index), Some(9));
}

#[test]
fn an_entry_with_a_damaged_header_is_fetched_from_a_peer() {
    let (disk, entries) = written();
    let name = last_segment(&disk);
    let content = disk.content(&name).unwrap();
    let held = |entry: &&Entry| content.windows(entry.command.len()).any(|window| window == entry.command);
    let victim = entries.iter().filter(held).nth(1).expect("the last segment holds several entries").id.index as usize;
    assert!(victim < 11);
    assert!(disk.flip_bit(&name, header_of(&disk, &name, &entries[victim]) + 20, 3));

    let (refused, fetched) = open_with_peer(&disk.copy(), &[]);
    let missing_and_neighbours = victim as u64 - 1..victim as u64 + 2;
    assert!(fetched.iter().eq([&missing_and_neighbours]), "{fetched:?}");
    match refused.map(|log| log.state()).unwrap_err() {
        StorageError::Damaged { file, index, .. } => assert_eq!((file, index), (name.clone(), Some(victim as u64))),
        other => panic!("{other}"),
    }
    // A peer with different neighbours has another history there.
    let mut other = entries.clone();
    other[victim + 1].id.term += 1;
    assert!(open_with_peer(&disk.copy(), &other).0.is_err());

    let (log, _) = open_with_peer(&disk, &entries);
    let log = log.unwrap();
    assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), entries, "readable at once");
    while log.pump() {}
    drop(log);
    let (log, fetched) = open_with_peer(&disk.crash(Survival::Nothing), &[]);
    assert!(fetched.is_empty(), "the log is complete again");
    let log = log.unwrap();
    assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), entries);
    assert!(damaged(&log).is_empty());
}

/// No later entry shows how many are missing, so only other nodes can tell.
#[test]
fn the_last_entry_is_fetched_from_a_peer_if_it_fills_the_damage_exactly() {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    let entries: Vec<_> = (0..5).map(|i| entry(1, i, 50, 300)).collect();
    entries[..3].iter().for_each(|entry| append(&log, std::slice::from_ref(entry)).unwrap());
    // Two in one write, followed by a mark.
    append(&log, &entries[3..]).unwrap();
    log.save_committed(Some(entries[2].id));
    while log.pump() {}
    drop(log);
    for lost in [&entries[4..], &entries[3..]] {
        let disk = disk.copy();
        lost.iter().for_each(|entry| assert!(disk.flip_bit(FIRST, header_of(&disk, FIRST, entry) + 20, 3)));
        let refused = |peer: &[Entry]| match open_with_peer(&disk.copy(), peer).0.map(|log| log.state()) {
            Err(StorageError::Damaged { index, .. }) => assert_eq!(index, Some(lost[0].id.index)),
            other => panic!("{other:?}"),
        };
        refused(&[]);
        refused(&entries[..4]);
        let longer = Entry { command: vec![7; 500].into(), ..entries[4].clone() };
        refused(&[&entries[..4], &[longer]].concat());
        let mut other = entries.clone();
        other[lost[0].id.index as usize - 1].id.term += 1;
        refused(&other);

        let (log, _) = open_with_peer(&disk, &entries);
        let log = log.unwrap();
        assert_eq!(log.entries(0, 99, usize::MAX, true).unwrap(), entries, "readable at once");
        while log.pump() {}
        drop(log);
        // From now on the log is complete without a peer, before and after another entry.
        let disk = disk.crash(Survival::Nothing);
        for next in 5..8 {
            let (log, fetched) = open_with_peer(&disk, &[]);
            assert!(fetched.is_empty());
            let log = log.unwrap();
            assert_eq!(log.state().last.map(|last| last.index), Some(next - 1));
            assert_eq!(log.entries(0, 5, usize::MAX, true).unwrap(), entries);
            append(&log, &[entry(2, next, 50, 300)]).unwrap();
        }
    }
}
