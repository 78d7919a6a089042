//! Damage for tests: flipped bits in the files of a real directory. No other byte is written, because the node may be
//! writing to the same file. Simulated disks have [`flip_bit`](super::simulated::SimulatedDisk::flip_bit) instead.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Flip a bit of these bytes wherever they occur in the segments of a log.
pub fn rot(log: &Path, bytes: &[u8]) {
    flip_at(log, bytes, |_, position| position + 3);
}

/// Flip a bit in the header of each record that contains these bytes.
pub fn damage_header(log: &Path, bytes: &[u8]) {
    flip_at(log, bytes, |content, position| {
        content[..position].windows(4).rposition(|word| word == b"kREC").unwrap() + 20
    });
}

/// Flip a bit in the middle of the newest snapshot.
pub fn damage_snapshot(log: &Path) {
    let names = fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
    // A running node may be writing the next one, under a temporary name.
    let is_complete = |path: &PathBuf| path.extension().is_none_or(|extension| extension != "tmp");
    let newest = names.filter(|path| path.to_string_lossy().contains("snapshot-")).filter(is_complete).max().unwrap();
    let content = fs::read(&newest).unwrap();
    flip(&newest, &content, content.len() / 2);
}

/// `at` returns the position to flip, given the content of a file and the position where `bytes` were found in it.
fn flip_at(log: &Path, bytes: &[u8], at: impl Fn(&[u8], usize) -> usize) {
    let mut found = 0;
    for entry in fs::read_dir(log).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "seg") {
            continue;
        }
        let content = fs::read(&path).unwrap();
        for position in places(&content, bytes) {
            flip(&path, &content, at(&content, position));
            found += 1;
        }
    }
    assert!(found > 0, "{} does not contain these bytes", log.display());
}

fn flip(file: &Path, content: &[u8], position: usize) {
    let open = File::options().write(true).open(file).unwrap();
    open.write_all_at(&[content[position] ^ 4], position as u64).unwrap();
}

/// Where these bytes occur. It is here, because the crate of the tests is not optimized.
#[inline(never)]
pub fn places(content: &[u8], bytes: &[u8]) -> Vec<usize> {
    (0..content.len()).filter(|at| content[*at] == bytes[0] && content[*at..].starts_with(bytes)).collect()
}
