//! Writes of all kinds: appended, direct, synchronous; and reads through the kernel's page cache.

use crate::common::PATIENCE;
use crate::fixture::{Fixture, assert_same, content, open, pattern};
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

const APPENDERS: usize = 4;
const RECORDS: usize = 40;
/// Each record begins with its appender, number and length, in four bytes each.
const HEADER: usize = 12;
/// Largest record, in bytes.
const RECORD_MAX: usize = 64 << 10;

/// Holds [A2].
pub fn appends_from_both_sides_are_not_interleaved(fixture: &Fixture) {
    let (here, there) = fixture.both("journal");
    File::create(&here).expect("a new file");
    std::thread::scope(|scope| {
        for appender in 0..APPENDERS {
            let path = if appender % 2 == 0 { &here } else { &there };
            scope.spawn(move || append_records(path, appender));
        }
    });
    let bytes = fs::read(&there).expect("a read");
    let (mut at, mut next) = (0, [0; APPENDERS]);
    while at < bytes.len() {
        let [appender, number, length] = header(&bytes[at..]);
        assert!(appender < APPENDERS, "there is no record at byte {at}");
        assert_eq!(number, next[appender], "appender {appender}, at byte {at}");
        let found = bytes.get(at..at + length).unwrap_or_else(|| panic!("the record at byte {at} is incomplete"));
        assert_same(found, &record(appender, number), &format!("record {number} of appender {appender} at byte {at}"));
        next[appender] += 1;
        at += length;
    }
    assert_eq!(next, [RECORDS; APPENDERS], "records are missing");
    fixture.note(format!("{} records, {} bytes", APPENDERS * RECORDS, bytes.len()));
}

fn append_records(path: &Path, appender: usize) {
    let mut file = OpenOptions::new().append(true).open(path).expect("an open for appending");
    for number in 0..RECORDS {
        let record = record(appender, number);
        assert_eq!(file.write(&record).expect("an append"), record.len(), "a short write");
    }
}

fn record(appender: usize, number: usize) -> Vec<u8> {
    let length =
        if number.is_multiple_of(8) { RECORD_MAX } else { HEADER + (number * 7919 + appender * 104_729) % 60_000 };
    let length = length.min(atomic_bytes());
    let mut record: Vec<u8> = [appender, number, length].iter().flat_map(|n| (*n as u32).to_le_bytes()).collect();
    record.extend(pattern(length - HEADER, appender * 100 + number));
    record
}

fn header(bytes: &[u8]) -> [usize; 3] {
    [0, 4, 8].map(|at| {
        let four = bytes.get(at..at + 4).and_then(|four| four.try_into().ok()).expect("a complete header");
        u32::from_le_bytes(four) as usize
    })
}

/// The largest write that the kernel sends in one request, whatever the alignment of its memory.
fn atomic_bytes() -> usize {
    let options = std::env::var("KEELFS_MOUNT_OPTIONS").unwrap_or_default();
    let kib = options.split(',').find_map(|option| option.strip_prefix("max_write=")?.strip_suffix('K')?.parse().ok());
    // SAFETY: the call takes no pointer.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
    kib.map_or((1 << 20) - page_bytes, |kib: usize| kib << 10)
}

/// Holds [A1]. A local file system promises less: a reader may see only some pages of a write.
pub fn a_write_is_visible_as_a_whole_or_not_at_all(fixture: &Fixture) {
    if !fixture.is_fuse() {
        return fixture.skip("local file systems write page by page");
    }
    let (one, other) = fixture.open_on_both("file", &vec![b'0'; atomic_bytes()]);
    let over = AtomicBool::new(false);
    let seen = std::thread::scope(|scope| {
        scope.spawn(|| {
            for letter in (b'a'..=b'z').cycle().take_while(|_| !over.load(Ordering::Relaxed)) {
                one.write_all_at(&vec![letter; atomic_bytes()], 0).expect("a write");
            }
        });
        // Reads from the cache are so fast that a fixed number of them may end before the second write.
        let (mut seen, mut reads, begun) = (BTreeSet::new(), 0, Instant::now());
        while reads < 40 || (seen.len() <= 3 && begun.elapsed() < PATIENCE) {
            seen.insert(content(&other));
            reads += 1;
        }
        over.store(true, Ordering::Relaxed);
        seen
    });
    for bytes in &seen {
        assert_same(bytes, &vec![bytes[0]; atomic_bytes()], "a write that is visible as a whole");
    }
    assert!(seen.len() > 3, "the reader has seen only {} writes, so nothing was tested", seen.len());
}

/// Memory with the alignment that direct I/O needs.
#[repr(align(4096))]
struct Pages([u8; 8192]);

/// Holds [C6].
pub fn direct_io_is_coherent(fixture: &Fixture) {
    let (here, there) = fixture.both("file");
    let open = |path: &Path| {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).custom_flags(libc::O_DIRECT).open(path)
    };
    let one = match open(&here) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            return fixture.skip("O_DIRECT is not supported (EINVAL)");
        }
        opened => opened.expect("an open"),
    };
    let other = open(&there).expect("an open");
    for round in 0..10 {
        let mut pages = Box::new(Pages([round; 8192]));
        one.write_all_at(&pages.0, 4096 * u64::from(round)).expect("a direct write");
        let buffered = File::open(&there).expect("an open");
        let mut seen = [0; 8192];
        buffered.read_exact_at(&mut seen, 4096 * u64::from(round)).expect("a read");
        assert_same(&seen, &[round; 8192], "a direct write, read through the page cache");
        fs::write(&there, vec![round + 100; 40_960 + 8192]).expect("a write");
        other.read_exact_at(&mut pages.0, 8192).expect("a direct read");
        assert_same(&pages.0, &[round + 100; 8192], "a write, read directly");
    }
}

/// Holds [D2].
pub fn synchronous_writes_are_visible(fixture: &Fixture) {
    for (name, flag) in [("sync", libc::O_SYNC), ("dsync", libc::O_DSYNC)] {
        let (here, there) = fixture.both(name);
        let file = OpenOptions::new().write(true).create_new(true).custom_flags(flag).open(&here).expect("an open");
        let bytes = pattern(100_000, 1);
        file.write_all_at(&bytes, 50).expect("a synchronous write");
        file.sync_data().and_then(|()| file.sync_all()).expect("fdatasync and fsync");
        rustix::fs::syncfs(&file).expect("syncfs");
        File::open(&fixture.here).and_then(|directory| directory.sync_all()).expect("fsync of the directory");
        assert_same(&fs::read(there).expect("a read")[50..], &bytes, name);
    }
}

/// `sendfile` uses cached pages without asking the file system. After a write, a file that is newly opened must show
/// the new data. The size does not change, so that only the content can reveal the change. Holds [V7].
pub fn cached_pages_are_dropped_on_open(fixture: &Fixture) {
    let (one, other) = fixture.open_on_both("file", &pattern(20_000, 0));
    for round in 1..=10 {
        let expected = pattern(20_000, round);
        if round % 2 == 0 { &one } else { &other }.write_all_at(&expected, 0).expect("a write");
        for side in [&fixture.here, &fixture.there] {
            let opened = File::open(side.join("file")).expect("an open");
            assert_same(&sent(&opened), &expected, &format!("round {round}, opened after the write"));
        }
    }
}

/// The same with a descriptor that was open, and had sent the file, before the write. On the other side the program has
/// to read the file's attributes first, because the kernel uses cached pages without asking. Holds [V10].
pub fn cached_pages_are_dropped_on_write(fixture: &Fixture) {
    let (one, other) = fixture.open_on_both("file", &pattern(20_000, 0));
    sent(&other);
    for (round, (writer, side)) in [(&other, "the same side"), (&one, "the other side")].into_iter().enumerate() {
        let expected = pattern(20_000, round + 1);
        writer.write_all_at(&expected, 0).expect("a write");
        other.metadata().expect("attributes");
        assert_same(&sent(&other), &expected, &format!("sent through an open file after a write on {side}"));
    }
}

/// Read the whole file through `sendfile` and a pipe.
fn sent(file: &File) -> Vec<u8> {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let mut offset = 0;
    let mut bytes = vec![0; 65_536];
    let length = rustix::fs::sendfile(&writer, file, Some(&mut offset), bytes.len()).expect("sendfile");
    drop(writer);
    std::io::Read::read_exact(&mut &reader, &mut bytes[..length]).expect("the data");
    bytes.truncate(length);
    bytes
}

/// Programs are executed from cached pages as well.
pub fn a_program_runs_as_written_on_the_other_side(fixture: &Fixture) {
    let (here, there) = fixture.both("program");
    for round in 0..5 {
        fs::write(&here, format!("#!/bin/sh\necho round {round}\n")).expect("a write");
        fs::set_permissions(&here, fs::Permissions::from_mode(0o755)).expect("chmod");
        let output = Command::new(&there).output().unwrap_or_else(|e| panic!("cannot run {}: {e}", there.display()));
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("round {round}\n"));
    }
    // Replace a binary in place, after it has run, by another program of the same size.
    let program = fs::read("/bin/true").expect("/bin/true");
    let mut file = open(&fixture.here.join("binary"));
    file.write_all(&program).expect("a write");
    drop(file);
    let binary = fixture.there.join("binary");
    fs::set_permissions(fixture.here.join("binary"), fs::Permissions::from_mode(0o755)).expect("chmod");
    assert!(Command::new(&binary).status().expect("a run").success());
    let mut script = b"#!/bin/sh\nexit 7\n".to_vec();
    script.resize(program.len(), b'\n');
    fs::write(fixture.here.join("binary"), &script).expect("a write");
    assert_eq!(Command::new(&binary).status().expect("a run").code(), Some(7), "the new program runs");
    assert_same(&content(&File::open(&binary).expect("an open")), &script, "the new program");
}
