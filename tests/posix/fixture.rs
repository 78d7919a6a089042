//! The directory in which a check works.

use crate::common::kernel::Feature;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The file system type that `statfs` returns for FUSE (linux/magic.h).
const FUSE_SUPER_MAGIC: i64 = 0x6573_5546;

/// The directory of one check. `here` and `there` are paths to it through two mounts, or the same path if only one
/// directory was given. Dropping it removes the directory.
pub struct Fixture {
    pub here: PathBuf,
    pub there: PathBuf,
    skipped: OnceLock<String>,
}

impl Fixture {
    /// Names are short, because the path of a socket has at most 108 bytes.
    pub fn new(directories: &[PathBuf]) -> Fixture {
        static CREATED: AtomicUsize = AtomicUsize::new(0);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let name = format!("posix-{}-{number}", std::process::id());
        let here = directories[0].join(&name);
        fs::create_dir(&here).unwrap_or_else(|e| panic!("cannot create {}: {e}", here.display()));
        let there = directories[directories.len() - 1].join(&name);
        assert!(
            there.is_dir(),
            "{} was created but does not appear at {}; both must be mounts of the same directory",
            here.display(),
            there.display()
        );
        Fixture { here, there, skipped: OnceLock::new() }
    }

    /// Whether both sides are the same mount.
    pub fn is_alone(&self) -> bool {
        self.here == self.there
    }

    pub fn is_fuse(&self) -> bool {
        let found = rustix::fs::statfs(&self.here).expect("statfs");
        found.f_type as i64 == FUSE_SUPER_MAGIC
    }

    /// The reason to skip a check, if the kernel lacks this feature. Only FUSE depends on the version.
    pub fn lacks(&self, feature: Feature) -> Option<String> {
        feature.reason_to_skip().filter(|_| self.is_fuse())
    }

    /// The paths of a name on both sides.
    pub fn both(&self, name: &str) -> (PathBuf, PathBuf) {
        (self.here.join(name), self.there.join(name))
    }

    /// A new file with this content, open for reading and writing on both sides.
    pub fn open_on_both(&self, name: &str, content: &[u8]) -> (File, File) {
        let (here, there) = self.both(name);
        fs::write(&here, content).expect("a write");
        (open(&here), open(&there))
    }

    /// Print a note in the line of the check.
    pub fn note(&self, text: impl Into<String>) {
        print!("[{}] ", text.into());
    }

    pub fn skip(&self, reason: impl Into<String>) {
        self.skipped.get_or_init(|| reason.into());
    }

    /// The reason, if the check was skipped.
    pub fn skipped(&self) -> Option<&str> {
        self.skipped.get().map(String::as_str)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.here) {
            self.note(format!("cannot remove {}: {error}", self.here.display()));
        }
    }
}

/// Open a file for reading and writing, and create it if it is missing.
pub fn open(path: &Path) -> File {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    options.open(path).unwrap_or_else(|e| panic!("cannot open {}: {e}", path.display()))
}

/// The whole content, read through a descriptor.
pub fn content(file: &File) -> Vec<u8> {
    let mut bytes = vec![0; usize::try_from(file.metadata().expect("its attributes").len()).expect("a size")];
    file.read_exact_at(&mut bytes, 0).expect("the content");
    bytes
}

/// Like `assert_eq`, but prints only the first difference.
pub fn assert_same(found: &[u8], expected: &[u8], what: &str) {
    if let Some(difference) = difference(found, expected) {
        panic!("{what}: {difference}");
    }
}

pub fn difference(found: &[u8], expected: &[u8]) -> Option<String> {
    if found.len() != expected.len() {
        return Some(format!("{} bytes, expected {}", found.len(), expected.len()));
    }
    let at = found.iter().zip(expected).position(|(one, other)| one != other)?;
    let many = found.iter().zip(expected).filter(|(one, other)| one != other).count();
    Some(format!("byte {at} is {:#04x}, expected {:#04x}; {many} bytes differ", found[at], expected[at]))
}

/// Bytes that depend on their position and on the seed.
pub fn pattern(length: usize, seed: usize) -> Vec<u8> {
    (0..length).map(|at| (at.wrapping_mul(31).wrapping_add(at >> 8).wrapping_add(seed * 57) % 251 + 1) as u8).collect()
}
