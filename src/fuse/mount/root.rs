//! The directory of the tree that is the root of a mount.
//!
//! A mount of a subdirectory, such as `/app`, *follows* that path: it shows whichever directory is there. After a
//! restore, or `rm -r` and `mkdir`, it would otherwise show the deleted one for ever. While nothing is at the path, the
//! mount keeps the directory that it has.
//!
//! To notice such a change, the mount lets the kernel cache no attributes of its root. Each request for them looks up
//! `/app` again.

use keelfs_fs::{Ino, Name};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

pub struct Root {
    /// The path that the mount follows. Empty: the root is always the same directory.
    pub path: Vec<Name>,
    ino: AtomicU64,
    /// The directory that was the root before. The reply to a request in flight may still have its attributes, which
    /// the kernel would take for those of the root.
    former: AtomicU64,
    /// For each open handle of the root, the directory that was the root at its open. The close must be counted for
    /// that directory, but the kernel names every root by one fixed number.
    opened: Mutex<HashMap<u64, Ino>>,
}

impl Root {
    pub fn new(ino: Ino, path: Vec<Name>) -> Root {
        Root { path, ino: ino.0.into(), former: ino.0.into(), opened: Mutex::default() }
    }

    pub fn ino(&self) -> Ino {
        Ino(self.ino.load(Ordering::SeqCst))
    }

    /// Returns whether the root has changed.
    pub fn set(&self, ino: Ino) -> bool {
        let before = self.ino();
        if before != ino {
            self.former.store(before.0, Ordering::SeqCst);
            self.ino.store(ino.0, Ordering::SeqCst);
        }
        before != ino
    }

    /// Whether this is the present or former root of a mount that follows a path. The kernel must not cache the
    /// attributes of either.
    pub fn is_followed(&self, ino: Ino) -> bool {
        !self.path.is_empty() && (ino == self.ino() || ino.0 == self.former.load(Ordering::SeqCst))
    }

    pub(crate) fn note_open(&self, handle: u64, ino: Ino) {
        self.opened.lock().insert(handle, ino);
    }

    /// If this is a handle of the root, forget it, and return the directory that it has opened.
    pub fn closed(&self, handle: u64) -> Option<Ino> {
        self.opened.lock().remove(&handle)
    }
}

/// Split a path into its names, and resolve `.` and `..`. That is correct only if the path has no symbolic links.
pub fn names(path: &[u8]) -> Vec<Name> {
    let mut names = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match Name::new(part) {
            Ok(name) => names.push(name),
            Err(_) if part == b".." => {
                names.pop();
            }
            // `.`, an empty part, or a name that is too long or contains a zero byte.
            Err(_) => {}
        }
    }
    names
}
