//! Parts of a disk that cannot be read. They count as damage, and a restart does not fail because of them if it need
//! not.

use bytes::Bytes;

use super::super::disk::Disk;
use super::super::{Body, Entry, Log, StorageError};
use super::{append, callback, entry, header_of, last_segment, open, open_with_peer, written};
use crate::disk::simulated::{SimulatedDisk, Survival};

const FIRST: &str = "0000000000000001.seg";
const BLOCK_BYTES: u64 = 4096;

/// Entries 0 and 1, then these entries in one write that no later record proves durable.
fn with_unproven(last: &[Entry]) -> SimulatedDisk {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    append(&log, &[entry(1, 0, 20, 100), entry(1, 1, 20, 100)]).unwrap();
    let (done, _) = callback();
    log.append(last.to_vec(), done);
    log.pump();
    disk.copy()
}

fn indexes(log: &Log) -> Vec<u64> {
    log.entries(0, 99, usize::MAX, false).unwrap().iter().map(|entry| entry.id.index).collect()
}

/// In the middle of the last record. If the record had been proven durable, the proof would follow it.
#[test]
fn unreadable_records_that_were_never_acknowledged_are_cut() {
    let zeros = Entry { body: Body::Bytes(Bytes::from(vec![0; 70_000])), ..entry(1, 2, 20, 0) };
    for big in [entry(1, 2, 20, 70_000), zeros, entry(1, 2, 70_000, 0)] {
        for next in [vec![], vec![entry(1, 3, 20, 100)]] {
            let disk = with_unproven(&[std::slice::from_ref(&big), &next[..]].concat());
            let at = disk.content(FIRST).unwrap().windows(20).position(|bytes| bytes == &big.command[..20]).unwrap();
            assert!(disk.make_unreadable(FIRST, at as u64 + 30_000, 1));
            let log = open(&disk, 2).unwrap();
            assert_eq!(indexes(&log), [0, 1]);
            assert!(disk.list().unwrap().iter().any(|name| name.starts_with("torn-1-")));
            // The log continues at the cut.
            let next: Vec<_> = (2..9).map(|index| entry(2, index, 20, 10_000)).collect();
            append(&log, &next).unwrap();
            let log = open(&disk.crash(Survival::Nothing), 3).unwrap();
            assert_eq!(log.entries(2, 99, usize::MAX, true).unwrap(), next);
        }
    }
}

/// The header of a record that was never acknowledged. The record after it shows that.
#[test]
fn an_unreadable_header_before_unacknowledged_records_is_cut() {
    let batch = [entry(1, 2, 20, 70_000), entry(1, 3, 20, 10_000), entry(1, 4, 20, 70_000)];
    let disk = with_unproven(&batch);
    assert!(disk.make_unreadable(FIRST, header_of(&disk, FIRST, &batch[1]), 64));
    let log = open(&disk, 2).unwrap();
    assert_eq!(indexes(&log), [0, 1]);
    append(&log, &batch).unwrap();
    assert_eq!(indexes(&open(&disk.crash(Survival::Nothing), 3).unwrap()), [0, 1, 2, 3, 4]);
}

/// Each block of each segment, one at a time. Nothing that is proven durable is cut off, peers supply what they have,
/// and a log that does not open reports damage, not an error that a retry could solve.
#[test]
fn an_unreadable_block_counts_as_damage_everywhere() {
    let (original, entries) = written();
    let last = last_segment(&original);
    let (mut refused, mut opened, mut supplied) = (Vec::new(), 0, 0);
    for name in original.list().unwrap() {
        for at in (0..original.content(&name).unwrap().len() as u64).step_by(BLOCK_BYTES as usize) {
            let disk = original.copy();
            assert!(disk.make_unreadable(&name, at, 1));
            let (log, fetched) = open_with_peer(&disk, &entries);
            let log = match log {
                Ok(log) => log,
                Err(StorageError::Damaged { file, .. }) => {
                    assert_eq!(file, name);
                    refused.push((name.clone(), at));
                    continue;
                }
                Err(other) => panic!("{name} {at}: {other}"),
            };
            opened += 1;
            supplied += usize::from(!fetched.is_empty());
            assert_eq!((log.state().last, log.vote().unwrap()), (Some(entries[11].id), "vote".into()));
            for entry in &entries {
                match log.entries(entry.id.index, entry.id.index + 1, usize::MAX, true) {
                    Ok(read) => assert_eq!(read, std::slice::from_ref(entry)),
                    Err(StorageError::Damaged { index, .. }) => assert_eq!(index, Some(entry.id.index)),
                    Err(other) => panic!("{name} {at}: {other}"),
                }
            }
            // Fill the rest of this segment, until the next one begins.
            let next: Vec<_> = (12..20).map(|index| entry(1, index, 20, 60_000)).collect();
            next.iter().for_each(|entry| append(&log, std::slice::from_ref(entry)).unwrap());
            let (log, _) = open_with_peer(&disk.crash(Survival::Nothing), &entries);
            assert_eq!(log.unwrap().entries(12, 99, usize::MAX, true).unwrap(), next);
        }
    }
    // The log cannot open without the head of a segment. It also cannot tell how much is lost before an unreadable
    // Seal, or with the head of the last entry, or which records were acknowledged where the log ends.
    let ends = original.content(&last).unwrap().iter().rposition(|byte| *byte != 0).unwrap() as u64 / BLOCK_BYTES
        * BLOCK_BYTES;
    assert!(refused.contains(&(last, ends)) && refused.iter().filter(|(_, at)| *at > 0).count() <= 3, "{refused:?}");
    assert!(opened > 100 && supplied > 0, "{opened} opened, {supplied} with a peer");
}
