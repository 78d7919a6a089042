//! The directory of the tree that is the root of a mount.
//!
//! A mount of a subdirectory follows its path. A restore, or `rm -r` and `mkdir`, put another directory there, and the
//! mount would otherwise stay with the deleted one for ever. While the path leads nowhere, the mount keeps the
//! directory that it has.
//!
//! The kernel never caches the attributes of such a root. So it asks for them before each path that begins there, and
//! the mount looks up its own path then.

use keelfs_fs::{Ino, Name};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

pub struct Root {
    /// The path that the mount follows. Empty: the root is always the same directory.
    pub path: Vec<Name>,
    ino: AtomicU64,
    /// The directory that was the root before. Requests in flight may still be about it.
    former: AtomicU64,
    /// For each open handle of the root, the directory that was the root at its open.
    opened: Mutex<HashMap<u64, Ino>>,
}

impl Root {
    pub fn new(ino: Ino, path: Vec<Name>) -> Root {
        Root { path, ino: ino.0.into(), former: ino.0.into(), opened: Mutex::default() }
    }

    pub fn ino(&self) -> Ino {
        Ino(self.ino.load(Ordering::SeqCst))
    }

    /// Make this directory the root. Returns whether it is another directory than before.
    pub fn set(&self, ino: Ino) -> bool {
        let before = self.ino();
        if before != ino {
            self.former.store(before.0, Ordering::SeqCst);
            self.ino.store(ino.0, Ordering::SeqCst);
        }
        before != ino
    }

    /// Whether this is the present or former root of a mount that follows a path. The kernel must ask for its
    /// attributes each time.
    pub fn is_followed(&self, ino: Ino) -> bool {
        !self.path.is_empty() && (ino == self.ino() || ino.0 == self.former.load(Ordering::SeqCst))
    }

    pub fn note_open(&self, handle: u64, ino: Ino) {
        self.opened.lock().insert(handle, ino);
    }

    /// The directory of a handle that the kernel closes. `None`: it is no handle of the root.
    pub fn closed(&self, handle: u64) -> Option<Ino> {
        self.opened.lock().remove(&handle)
    }
}

/// The names in a path without symbolic links.
pub fn names(path: &[u8]) -> Vec<Name> {
    let mut names = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match Name::new(part) {
            Ok(name) => names.push(name),
            Err(_) if part == b".." => {
                names.pop();
            }
            Err(_) => {}
        }
    }
    names
}
