//! The log on a directory of the host.

use bytes::Bytes;

use super::super::{DirectoryLock, Log, Options, StorageError};
use super::{body, callback, entry};

fn open(directory: &std::path::Path) -> Log {
    let disk = super::super::disk::RealDisk::open(directory).unwrap();
    let options = Options { segment_bytes: 1 << 20, cache_bytes: 64 << 10, ..Options::default() };
    Log::open_on(std::sync::Arc::new(disk), options).unwrap()
}

#[test]
fn acknowledged_data_survives_reopening() {
    let directory = tempfile::tempdir().unwrap();
    let sizes = |i: u64| (100 + i as usize, [0, 1000, 70_000, 300_000][i as usize % 4]);
    let entries: Vec<_> = (0..40).map(|i| entry(1 + i / 20, i, sizes(i).0, sizes(i).1)).collect();
    for round in 0..3 {
        let log = open(directory.path());
        if round == 0 {
            let receivers: Vec<_> = (entries.chunks(3))
                .map(|chunk| {
                    let (done, receive) = callback();
                    log.append(chunk.to_vec(), done);
                    receive
                })
                .collect();
            assert_eq!(log.entries(0, 40, usize::MAX, true).unwrap(), entries);
            let (done, voted) = callback();
            log.save_vote(Bytes::from_static(b"vote"), done);
            receivers.iter().for_each(|receive| receive.recv().unwrap().unwrap());
            voted.recv().unwrap().unwrap();
            log.save_committed(Some(entries[30].id));
        }
        assert_eq!(log.state().durable, Some(entries[39].id));
        assert_eq!(log.entries(0, 40, usize::MAX, true).unwrap(), entries);
        assert_eq!(log.vote().unwrap(), "vote");
        assert_eq!(log.committed(), Some(entries[30].id));
        assert_eq!(log.read_body(7, 65_000, 40_000).unwrap(), body(&entries[7]).slice(65_000..105_000));
        assert!(matches!(log.read_body(8, 0, 1), Err(StorageError::NoBody { index: 8 })));
    }
    let log = open(directory.path());
    let (done, purged) = callback();
    log.purge(entries[38].id, done);
    purged.recv().unwrap().unwrap();
    let before = log.bytes_on_disk();
    log.reclaim(&|index| index == 3).unwrap();
    assert!(log.bytes_on_disk() < before / 2, "{} of {before}", log.bytes_on_disk());
    for log in [log, open(directory.path())] {
        assert_eq!(log.read_body(3, 0, 300_000).unwrap(), body(&entries[3]));
        assert!(matches!(log.read_body(7, 0, 300_000), Err(StorageError::NoBody { index: 7 })));
        assert_eq!(log.entries(0, 100, usize::MAX, true).unwrap(), entries[39..]);
    }
}

#[test]
fn the_lock_error_names_the_process_that_holds_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let held = DirectoryLock::acquire(directory.path()).unwrap();
    match DirectoryLock::acquire(directory.path()) {
        Err(StorageError::InUse { holder, .. }) => assert_eq!(holder, std::process::id().to_string()),
        other => panic!("{other:?}"),
    }
    drop(held);
    DirectoryLock::acquire(directory.path()).unwrap();
}

#[test]
fn the_default_log_opens_in_a_new_directory() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(&directory.path().join("log")).unwrap();
    assert_eq!(log.state(), Default::default());
}

/// Bytes that were read from disks for this thread.
fn bytes_from_disks() -> u64 {
    let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")).unwrap().parse().unwrap()
}

/// Whether the whole file can be read without waiting for the disk.
fn is_in_memory(file: &std::path::Path, bytes: usize) -> bool {
    let (file, mut buffer) = (std::fs::File::open(file).unwrap(), vec![0; bytes]);
    let read =
        rustix::io::preadv2(&file, &mut [std::io::IoSliceMut::new(&mut buffer)], 0, rustix::io::ReadWriteFlags::NOWAIT);
    read.is_ok_and(|read| read == bytes)
}

#[test]
fn a_scrub_reads_from_the_disk_and_keeps_the_page_cache() {
    let directory = tempfile::tempdir().unwrap();
    if rustix::fs::statfs(directory.path()).unwrap().f_type == libc::TMPFS_MAGIC {
        println!("{} has no disk", directory.path().display());
        return;
    }
    // Many entries to a page.
    let entries: Vec<_> = (0..500).map(|i| entry(1, i, 100, 400)).collect();
    let log = open(directory.path());
    let (done, written) = callback();
    log.append(entries.clone(), done);
    written.recv().unwrap().unwrap();
    drop(log);
    let log = open(directory.path());
    let (first, stored) = (directory.path().join("0000000000000001.seg"), 500 * (64 + 100 + 400));
    std::fs::read(&first).unwrap();
    assert!(is_in_memory(&first, stored));
    let before = bytes_from_disks();
    let mut ahead = super::super::ReadAhead::default();
    (0..500).for_each(|index| assert!(log.verify_with_read_ahead(index, &mut ahead).unwrap() > 0));
    let read = bytes_from_disks() - before;
    assert!(read >= stored as u64 && read < 8 * stored as u64, "{read} bytes were read for {stored}");
    assert!(is_in_memory(&first, stored));
}

#[test]
fn the_descriptors_of_a_log_do_not_grow_with_its_segments() {
    use crate::disk::descriptors::POOL_FILES_MAX;
    let directory = tempfile::tempdir().unwrap();
    let open_files = || {
        let all = std::fs::read_dir("/proc/self/fd").unwrap().flatten().flat_map(|fd| fd.path().read_link());
        all.filter(|path| path.starts_with(directory.path())).count()
    };
    let open = || {
        let options = Options { segment_bytes: 16 << 10, cache_bytes: 0, ..Options::default() };
        Log::open_on(std::sync::Arc::new(crate::disk::RealDisk::open(directory.path()).unwrap()), options).unwrap()
    };
    let entries: Vec<_> = (0..12 * POOL_FILES_MAX as u64).map(|index| entry(1, index, 10, 1800)).collect();
    let (log, (done, appended)) = (open(), callback());
    log.append(entries.clone(), done);
    appended.recv().unwrap().unwrap();
    assert_eq!(open_files(), 1);
    drop(log);

    let log = open();
    assert_eq!(log.entries(0, u64::MAX, usize::MAX, true).unwrap(), entries);
    assert!(open_files() <= POOL_FILES_MAX + 1, "{} files", open_files());
    let being_read = log.shared.memory.lock().segments[&1].clone();
    log.purge(entries.last().unwrap().id, callback().0);
    log.reclaim(&|_| false).unwrap();
    being_read.read(0, 100).expect("a removed segment stays readable");
    assert!(open_files() <= 3, "removed segments keep their space while they are open");
}

/// Append entries that fill several segments.
fn fill(log: &Log, indexes: std::ops::Range<u64>) {
    let entries = indexes.map(|index| entry(1, index, 100, 300_000)).collect();
    let (done, durable) = callback();
    log.append(entries, done);
    durable.recv().unwrap().unwrap();
}

/// Write an empty Raft snapshot at this index, and purge the entries that it covers.
fn snapshot_and_purge(log: &Log, index: u64) {
    let last = log.entry_id(index).unwrap();
    log.write_snapshot(last, Bytes::new(), &mut std::iter::empty()).unwrap();
    let (done, purged) = callback();
    log.purge(last, done);
    purged.recv().unwrap().unwrap();
}

fn files_with_suffix(directory: &std::path::Path, suffix: &str) -> Vec<std::path::PathBuf> {
    let paths = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let mut found: Vec<_> = paths.filter(|path| path.to_str().unwrap().ends_with(suffix)).collect();
    found.sort();
    found
}

#[test]
fn the_log_goes_on_after_its_spares_were_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    log.replenish().unwrap();
    let spares = files_with_suffix(directory.path(), ".free");
    assert_eq!(spares.len(), 2);
    for spare in spares {
        std::fs::remove_file(spare).unwrap();
    }
    fill(&log, 0..12);
    drop(log);
    assert_eq!(open(directory.path()).entries(0, 12, usize::MAX, true).unwrap().len(), 12);
}

#[test]
fn files_that_are_deleted_replaced_or_truncated_are_found() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    let missing = || log.missing_file().unwrap().unwrap_or_default();
    fill(&log, 0..12);
    snapshot_and_purge(&log, 1);
    let segments = files_with_suffix(directory.path(), ".seg");
    let active = segments.last().unwrap();
    let snapshot = directory.path().join(format!("snapshot-{:020}", 1));
    let away = directory.path().join("away");

    for file in [&segments[0], active, &snapshot] {
        assert_eq!(missing(), "");
        std::fs::rename(file, &away).unwrap();
        assert!(missing().contains("was deleted"), "{file:?}: {}", missing());
        std::fs::rename(&away, file).unwrap();
    }

    for file in [&segments[0], &snapshot] {
        std::fs::copy(file, &away).unwrap();
        std::fs::write(file, "").unwrap();
        assert_ne!(missing(), "", "{file:?}");
        std::fs::rename(&away, file).unwrap();
        assert_eq!(missing(), "", "a copy of {file:?} will do");
    }

    std::fs::rename(active, &away).unwrap();
    std::fs::copy(&away, active).unwrap();
    assert!(missing().ends_with("was replaced by another file"), "{}", missing());
    std::fs::rename(&away, active).unwrap();
    std::fs::write(active, "").unwrap();
    assert!(missing().ends_with("was truncated"), "{}", missing());
}

/// An owner moves the files to another disk and back, while the log goes on.
#[test]
fn a_replaced_segment_stays_readable_and_missing_after_its_seal() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    let active = files_with_suffix(directory.path(), ".seg").remove(0);
    let away = directory.path().join("away");
    std::fs::copy(&active, &away).unwrap();
    std::fs::rename(&away, &active).unwrap();
    fill(&log, 0..12);
    assert!(log.missing_file().unwrap().is_some_and(|what| what.ends_with("was replaced by another file")));
    assert_eq!(log.entries(0, 1, usize::MAX, true).unwrap(), [entry(1, 0, 100, 300_000)]);
}

#[test]
fn a_deleted_segment_is_forgotten_once_nothing_needs_it() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    fill(&log, 0..12);
    let last = log.entry_id(11).unwrap();
    snapshot_and_purge(&log, 11);
    let segments = files_with_suffix(directory.path(), ".seg");
    std::fs::remove_file(&segments[0]).unwrap();
    assert!(log.missing_file().unwrap().is_some());

    log.reclaim(&|_| false).unwrap();
    assert_eq!(log.missing_file().unwrap(), None);
    assert!(!segments[1].exists(), "the later segments are removed too");
    drop(log);
    assert_eq!(open(directory.path()).state().last_purged, Some(last));
}
