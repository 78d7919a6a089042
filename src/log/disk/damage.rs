//! Damage for tests: flips bits in the files of a real log directory. Only the damaged byte is written, because a
//! running node may be writing to the same file.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Damage each occurrence of `bytes` in the segments of a log. `bytes` must have at least four bytes.
pub fn damage_bytes(log: &Path, bytes: &[u8]) {
    flip_at(log, bytes, |_content, found_at| found_at + 3);
}

/// Flip a bit in the header of each record that contains these bytes.
pub fn damage_header(log: &Path, bytes: &[u8]) {
    flip_at(log, bytes, |content, found_at| {
        // The header of a record begins with `kREC`. Byte 20 of the header is part of the entry's term.
        let record_at = content[..found_at].windows(4).rposition(|word| word == b"kREC").unwrap();
        record_at + 20
    });
}

/// Flip a bit in the middle of the newest Raft snapshot.
pub fn damage_snapshot(log: &Path) {
    let paths = fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
    // A running node may be writing the next one, under a temporary name.
    let is_complete = |path: &PathBuf| path.extension().is_none_or(|extension| extension != "tmp");
    let snapshots = paths.filter(|path| path.to_string_lossy().contains("snapshot-"));
    // The names end with a log index of fixed width, so the newest snapshot has the greatest name.
    let newest = snapshots.filter(is_complete).max().unwrap();
    let content = fs::read(&newest).unwrap();
    flip(&newest, &content, content.len() / 2);
}

/// `at` returns the position to flip, given the content of a file and the position of an occurrence. Panics if there is
/// no occurrence.
fn flip_at(log: &Path, bytes: &[u8], at: impl Fn(&[u8], usize) -> usize) {
    let mut found = 0;
    for entry in fs::read_dir(log).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "seg") {
            continue;
        }
        let content = fs::read(&path).unwrap();
        for position in occurrences(&content, bytes) {
            flip(&path, &content, at(&content, position));
            found += 1;
        }
    }
    assert!(found > 0, "{} does not contain these bytes", log.display());
}

fn flip(path: &Path, content: &[u8], position: usize) {
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(&[content[position] ^ 0b100], position as u64).unwrap();
}

/// Tests search whole segments with this function. This crate is optimized in test builds, but the crate of the tests
/// is not. So the function is here, and is never inlined into the tests.
#[inline(never)]
pub fn occurrences(content: &[u8], bytes: &[u8]) -> Vec<usize> {
    (0..content.len()).filter(|at| content[*at] == bytes[0] && content[*at..].starts_with(bytes)).collect()
}
