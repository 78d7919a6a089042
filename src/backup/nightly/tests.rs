use super::*;
use crate::archive::{FORMAT, Writer};
use std::fs;
use std::time::UNIX_EPOCH;
use tempfile::TempDir;

const CLUSTER: Uuid = Uuid::from_u128(1);
const DAY: Duration = Duration::from_secs(86_400);

fn plan(keep: u32, increments: u32) -> Plan {
    Plan { directory: "/nas".into(), keep, increments, every_seconds: DAY.as_secs() }
}

/// An archive for each letter: `F` is a full backup, and `i` an increment. Archive N ends at entry N.
fn series(kinds: &str) -> (TempDir, Series) {
    let directory = TempDir::new().unwrap();
    Series::create(directory.path()).unwrap();
    let mut series = Series::open(directory.path()).unwrap();
    for (entry, kind) in (0..).zip(kinds.chars()) {
        let archive = series.next_archive(UNIX_EPOCH, kind == 'F');
        let since = (kind == 'i').then(|| entry - 1);
        let (path, of_snapshot, of_disk, schedules) = ("/".into(), false, false, Vec::new());
        let start = Start { format: FORMAT, cluster: CLUSTER, path, entry, since, of_snapshot, of_disk, schedules };
        Writer::new(&mut fs::File::create(&archive.path).unwrap(), &start).unwrap().finish().unwrap();
        series.archives.push(archive);
    }
    (directory, series)
}

fn subject() -> Subject {
    Subject { cluster: CLUSTER, path: "/".into() }
}

#[test]
fn a_backup_is_due_a_little_early_and_after_a_clock_was_far_ahead() {
    let (_directory, series) = series("F");
    let is_recent = |now| plan(1, 1).is_recent(&series.archives[0], now);
    assert!(is_recent(UNIX_EPOCH + DAY / 2));
    assert!(!is_recent(UNIX_EPOCH + DAY / 24 * 23));
    assert!(!is_recent(UNIX_EPOCH - DAY));
}

#[test]
fn only_a_short_and_complete_chain_of_the_same_tree_is_continued() {
    let (_directory, mut series) = series("FiFii");
    assert_eq!(plan(1, 3).base(&series, &subject()), Some(series.archives[4].path.clone()));
    assert_eq!(plan(1, 2).base(&series, &subject()), None);
    assert_eq!(plan(1, 3).base(&series, &Subject { path: "/app".into(), ..subject() }), None);
    series.archives.remove(3);
    assert_eq!(plan(1, 3).base(&series, &subject()), None);
}

#[test]
fn the_oldest_chains_are_deleted_whole() {
    let (_directory, series) = series("FiFiF");
    let deleted = |keep| plan(keep, 1).surplus(&series, &mut |_, _| {}).unwrap().len();
    assert_eq!([1, 2, 3].map(deleted), [4, 2, 0]);
}

#[test]
fn only_a_recovered_cluster_may_use_the_directory_of_another() {
    let (_directory, series) = series("F");
    assert!(check_cluster(&series, lineage::successor(CLUSTER, 9)).is_ok());
    assert!(check_cluster(&series, Uuid::from_u128(2)).is_err());
}
