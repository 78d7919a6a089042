//! Hidden files on this machine, which become visible when they are complete.

use std::path::{Path, PathBuf};

/// A hidden file that is deleted when it is dropped, also if the copy is interrupted, unless it was renamed.
pub struct Unfinished(PathBuf);

impl Unfinished {
    /// A free name in the directory of `target`.
    pub fn beside(target: &Path) -> Unfinished {
        Unfinished(target.with_file_name(format!(".keelfs-cp-{}", uuid::Uuid::new_v4().simple())))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Give it its final name, in place of the file that has it.
    pub fn rename(self, target: &Path) -> std::io::Result<()> {
        std::fs::rename(&self.0, target)
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // After a rename there is none.
        let _ = std::fs::remove_file(&self.0);
    }
}
