//! The mount option `pages`: reads come from the kernel's page cache, and still see every completed change.

use super::{Mounted, open};
use fastrand::Rng;
use rustix::fs::{FallocateFlags, SeekFrom, Timespec, Timestamps, XattrFlags};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Barrier, Mutex};

const ROUNDS: u64 = 200;
const READERS: usize = 3;
/// Ten pages.
const BYTES_MAX: u64 = 40_960;

pub fn all(mounted: &mut Mounted) {
    let cached = mounted.mount_with("cached", &["pages"]);
    changes_are_read_at_once(&mounted.a, cached.path());
    a_change_without_a_trace_is_read_at_once(&mounted.a, cached.path());
    a_replaced_file_is_read_at_once(&mounted.a, cached.path());
    let reads = || cached.activity().requests().filter(|(name, _)| *name == "read").map(|(_, reads)| reads.count).sum();
    cached_pages_need_no_requests(&mounted.a, cached.path(), reads);
    cached.unmount().expect("an unmount");
}

/// Two mounts change a file in turn. After each change, several threads read it through descriptors that stay open. One
/// more reads all the time, so that old pages are read into memory while the change is in progress. Holds [V11].
fn changes_are_read_at_once(other: &Path, cached: &Path) {
    let mut rng = Rng::with_seed(20);
    let writers = [other, cached].map(|mount| open(&mount.join("changing")));
    let source = open(&other.join("source"));
    source.write_all_at(&filling(&mut rng, BYTES_MAX), 0).expect("a write");
    let (expected, turn, done) = (Mutex::new(Vec::new()), Barrier::new(READERS + 1), AtomicBool::new(false));
    let has_failed = AtomicBool::new(false);
    let reader = || File::open(cached.join("changing")).expect("an open file");
    std::thread::scope(|scope| {
        for _ in 0..READERS {
            scope.spawn(|| {
                let file = reader();
                for round in 0..ROUNDS {
                    turn.wait();
                    let expected = expected.lock().expect("the content").clone();
                    // The other threads would wait for ever after a panic.
                    let checked = std::panic::catch_unwind(|| {
                        expect_content(&file, &expected, round);
                        if round % 16 == 0 {
                            expect_content(&reader(), &expected, round);
                        }
                    });
                    has_failed.fetch_or(checked.is_err(), Ordering::Relaxed);
                    turn.wait();
                }
            });
        }
        scope.spawn(|| {
            let file = reader();
            while !done.load(Ordering::Relaxed) {
                file.read_at(&mut [0; BYTES_MAX as usize], 0).expect("a read during a change");
            }
        });
        for round in 0..ROUNDS {
            let writer = &writers[rng.usize(..2)];
            let mut content = expected.lock().expect("the content").clone();
            change(writer, &source, &mut content, &mut rng);
            if rng.bool() {
                restore_time(writer);
            }
            *expected.lock().expect("the content") = content;
            turn.wait();
            turn.wait();
            if round + 1 == ROUNDS {
                done.store(true, Ordering::Relaxed);
            }
        }
    });
    assert!(!has_failed.into_inner(), "a reader saw a wrong content");
}

/// Change the file and the expected content.
fn change(file: &File, source: &File, content: &mut Vec<u8>, rng: &mut Rng) {
    let (at, length, size) = (rng.u64(..BYTES_MAX - 9000), rng.u64(..9000) + 1, content.len() as u64);
    let range = at as usize..(at + length) as usize;
    match rng.u64(..8) {
        0 => {
            let size = rng.u64(..BYTES_MAX);
            file.set_len(size).expect("a new size");
            content.resize(size as usize, 0);
        }
        1 => {
            let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            rustix::fs::fallocate(file, punch, at, length).expect("a hole");
            content.iter_mut().skip(range.start).take(range.len()).for_each(|byte| *byte = 0);
        }
        2 => {
            let (mut from, mut to) = (at, at);
            while to < at + length {
                let rest = (at + length - to) as usize;
                let copied = rustix::fs::copy_file_range(source, Some(&mut from), file, Some(&mut to), rest);
                assert_ne!(copied.expect("a copy"), 0);
            }
            content.resize(content.len().max(range.end), 0);
            source.read_exact_at(&mut content[range], at).expect("the source");
        }
        3 => {
            let version = "user.keelfs.version";
            let mut text = [0; 20];
            let length = rustix::fs::fgetxattr(file, version, &mut text[..]).expect("the version");
            let size = rng.u64(..9000);
            let bytes = filling(rng, size);
            let value = [&text[..length], b"\n", &bytes].concat();
            rustix::fs::fsetxattr(file, "user.keelfs.cas", &value, XattrFlags::empty()).expect("a replacement");
            *content = bytes;
        }
        4 if size + length < BYTES_MAX => {
            let bytes = filling(rng, length);
            file.write_all_at(&bytes, size).expect("a write at the end");
            content.extend(bytes);
        }
        _ => {
            content.resize(content.len().max(range.end), 0);
            content[range.clone()].copy_from_slice(&filling(rng, length));
            file.write_all_at(&content[range], at).expect("a write");
        }
    }
}

fn expect_content(file: &File, expected: &[u8], round: u64) {
    let mut seen = [1; BYTES_MAX as usize + 1];
    let read = file.read_at(&mut seen, 0).expect("a read");
    let differs = seen[..read].iter().zip(expected).position(|(seen, expected)| seen != expected);
    assert_eq!((read, differs), (expected.len(), None), "round {round}: the size, and the first wrong byte");
    assert_eq!(rustix::fs::seek(file, SeekFrom::End(0)), Ok(expected.len() as u64), "round {round}");
}

/// `touch -r` and `tar` restore the modification time. Then the attributes that the kernel gets before it reads show no
/// change.
fn a_change_without_a_trace_is_read_at_once(other: &Path, cached: &Path) {
    let writer = open(&other.join("restored"));
    let reader = File::open(cached.join("restored")).expect("an open file");
    for round in 0..50 {
        writer.write_all_at(&[round; 100], 0).expect("a write");
        restore_time(&writer);
        reader.metadata().expect("its attributes");
        expect_content(&reader, &[round; 100], round.into());
    }
}

fn restore_time(file: &File) {
    let time = Timespec { tv_sec: 1_000_000_000, tv_nsec: 0 };
    rustix::fs::futimens(file, &Timestamps { last_access: time, last_modification: time }).expect("a time");
}

fn a_replaced_file_is_read_at_once(other: &Path, cached: &Path) {
    for round in 0..50 {
        for writer in [other, cached] {
            let content = format!("{round} {}", writer.display());
            fs::write(writer.join("next"), &content).expect("a file");
            fs::rename(writer.join("next"), writer.join("replaced")).expect("a rename");
            assert_eq!(fs::read_to_string(cached.join("replaced")).expect("a read"), content);
        }
    }
}

/// Also after the file was closed and opened again.
fn cached_pages_need_no_requests(other: &Path, cached: &Path, reads: impl Fn() -> u64) {
    fs::write(other.join("steady"), vec![7; BYTES_MAX as usize]).expect("a file");
    fs::read(cached.join("steady")).expect("a read");
    let before = reads();
    for _ in 0..20 {
        let file = File::open(cached.join("steady")).expect("an open file");
        (0..BYTES_MAX / 4096).for_each(|page| file.read_exact_at(&mut [0; 4096], page * 4096).expect("a read"));
    }
    assert_eq!(reads(), before, "requests to read");
    assert_eq!(fs::metadata(cached.join("steady")).expect("its attributes").size(), BYTES_MAX);
}

/// One random byte, repeated. It is not zero, so that it differs from a hole.
fn filling(rng: &mut Rng, length: u64) -> Vec<u8> {
    vec![rng.u8(1..); length as usize]
}
