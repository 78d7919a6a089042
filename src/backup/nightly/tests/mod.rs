mod history;

use super::record::NightlyRecord;
use super::*;
use keelfs_archive::{FORMAT, Member, MemberKind, Start, Writer};
use std::fs;
use std::time::UNIX_EPOCH;
use tempfile::TempDir;

const CLUSTER: Uuid = Uuid::from_u128(1);
const DAY: Duration = Duration::from_secs(86_400);

fn plan(keep: u32, increments: u32) -> Plan {
    Plan { directory: "/nas".into(), keep, increments, every_seconds: DAY.as_secs() }
}

/// An archive for each letter: `F` is a full backup, and `i` an increment. Archive N is of day N and entry N.
fn series(kinds: &str) -> (TempDir, Series) {
    let directory = TempDir::new().unwrap();
    Series::create(directory.path()).unwrap();
    let mut series = Series::open(directory.path()).unwrap();
    for (entry, kind) in (0..).zip(kinds.chars()) {
        append(&mut series, UNIX_EPOCH + DAY * entry as u32, &start(entry, (kind == 'i').then(|| entry - 1)));
    }
    (directory, series)
}

fn start(entry: u64, since: Option<u64>) -> Start {
    let (path, of_snapshot, of_disk, schedules) = ("/".into(), false, false, Vec::new());
    Start {
        format: FORMAT,
        cluster: CLUSTER,
        path,
        entry,
        since,
        of_snapshot,
        snapshot_has_expiring: false,
        of_disk,
        schedules,
    }
}

fn append(series: &mut Series, time: SystemTime, start: &Start) -> PathBuf {
    let archive = series.next_archive(time, start.since.is_none());
    let mut file = fs::File::create(&archive.path).unwrap();
    let mut writer = Writer::new(&mut file, start).unwrap();
    let (path, atime, mtime, xattrs) = Default::default();
    let kind = MemberKind::Directory { names: start.since.map(|_| Vec::new()) };
    writer.member(&Member { path, kind, mode: 0o755, uid: 0, gid: 0, atime, mtime, xattrs }).unwrap();
    writer.finish().unwrap();
    series.archives.push(archive.clone());
    archive.path
}

/// A cluster that has a record of this archive.
fn subject(made: &Archive) -> Subject {
    let record = NightlyRecord { made: Some(made.name()), ..NightlyRecord::new(&plan(1, 1), UNIX_EPOCH) };
    Subject { cluster: CLUSTER, path: "/".into(), records: Records([("keel1".into(), record)].into()) }
}

/// The start stays readable.
fn truncate(archive: &Archive) {
    fs::File::options().write(true).open(&archive.path).unwrap().set_len(2048).unwrap();
    assert!(start_of(&archive.path).is_ok());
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
fn only_a_short_chain_of_this_tree_and_this_history_is_continued() {
    let (_directory, series) = series("FiFii");
    let base = |increments, subject| plan(1, increments).base(&series, &subject, &mut |_, _| {});
    let last = &series.archives[4];
    assert_eq!(base(3, subject(last)), Ok(Some(last.path.clone())));
    assert_eq!(base(2, subject(last)), Ok(None));
    assert!(base(3, Subject { path: "/app".into(), ..subject(last) }).is_err());
    assert!(base(3, Subject { cluster: lineage::successor(CLUSTER, 9), ..subject(last) }).is_err());
    assert!(base(3, subject(&series.archives[3])).unwrap_err().contains("no record"));
}

#[test]
fn a_chain_with_a_damaged_or_missing_archive_is_not_continued() {
    let is_refused = |series: &Series| {
        let subject = subject(series.archives.last().unwrap());
        plan(1, 6).base(series, &subject, &mut |_, _| {}).is_err_and(|why| why.contains("cannot verify"))
    };
    for at in 0..3 {
        let (_directory, mut series) = series("Fii");
        truncate(&series.archives[at]);
        assert!(is_refused(&series), "archive {at} is truncated");
        series.archives.remove(at);
        assert_eq!(is_refused(&series), at < 2, "archive {at} is missing");
    }
}

#[test]
fn only_intact_chains_count_as_kept() {
    let (_directory, series) = series("FiFiFiF");
    let deleted = |keep| plan(keep, 1).pruning(&series, &mut |_, _| {}).surplus.len();
    assert_eq!([1, 2, 3, 4].map(deleted), [6, 4, 2, 0]);
    truncate(&series.archives[4]);
    assert_eq!([1, 2, 3, 4].map(deleted), [6, 2, 0, 0]);
}

#[test]
fn short_chains_delete_nothing_and_are_not_read() {
    let (_directory, series) = series("FiiiiiiFiiiiiiFiiiiiiFFFFF");
    assert!(plan(4, 6).pruning(&series, &mut |_, _| panic!("an archive is read")).surplus.is_empty());
}

#[test]
fn summer_time_does_not_delay_the_deletion() {
    let (_directory, mut series) = series("FiFiF");
    series.archives[4].time -= DAY / 24;
    assert_eq!(plan(2, 1).pruning(&series, &mut |_, _| {}).surplus.len(), 2);
}

#[test]
fn backups_of_one_directory_do_not_displace_those_of_the_whole_tree() {
    let (_directory, mut series) = series("F");
    let of_app = Start { path: "/app".into(), ..start(1, None) };
    let [oldest, ..] = [1, 2, 3].map(|day| append(&mut series, UNIX_EPOCH + DAY * day, &of_app));
    let surplus = plan(2, 0).pruning(&series, &mut |_, _| {}).surplus;
    assert_eq!(Vec::from_iter(surplus.into_iter().map(|archive| archive.path)), [oldest]);
}

#[test]
fn a_backup_is_overdue_unless_a_machine_with_that_directory_has_made_one() {
    let record = |directory: &str, newest| NightlyRecord {
        directory: directory.into(),
        newest,
        ..NightlyRecord::new(&plan(1, 1), UNIX_EPOCH)
    };
    let is_overdue = |other: NightlyRecord, now| {
        let records = Records([("keel2".into(), other)].into());
        records.is_overdue(&record("/nas", None), now)
    };
    let now = UNIX_EPOCH + DAY * 2;
    assert!(!is_overdue(record("/nas", None), UNIX_EPOCH + DAY));
    assert!(!is_overdue(record("/nas", Some(now - DAY)), now));
    assert!(is_overdue(record("/nas", None), now));
    assert!(is_overdue(record("/usb", Some(now)), now));
    assert!(is_overdue(record("/nas", Some(now + DAY)), now));
}

/// Records are a stored format.
#[test]
fn a_record_of_this_release_stays_readable() {
    let value = r#"{"directory":"/nas","every_seconds":9,"since":{"secs_since_epoch":1,"nanos_since_epoch":0},
        "newest":null,"made":null,"has_failed":true}"#;
    assert!(Records::parse(&[("trusted.keelfs.nightly.keel1".into(), value.into())]).0["keel1"].has_failed);
}

#[test]
fn only_a_recovered_cluster_may_use_the_directory_of_another() {
    let (_directory, series) = series("F");
    assert!(check_cluster(&series, lineage::successor(CLUSTER, 9)).is_ok());
    assert!(check_cluster(&series, Uuid::from_u128(2)).is_err());
}
