//! What a mount must know of its *siblings*: the other mounts of its cluster on this machine.

use std::path::PathBuf;

/// Only the process that has made the mount can find them.
pub trait Siblings: Send + Sync {
    /// The major and minor device numbers of the siblings.
    fn devices(&self) -> Vec<(u32, u32)>;

    /// Whether there were siblings a moment ago. This is cheap.
    fn may_exist(&self) -> bool;

    /// The mounted directory was moved to `path`. Returns the mount point of a sibling that now shows the same files.
    fn moved_to(&self, path: &[u8]) -> Option<PathBuf>;

    /// The mount shows the directory at its own path again.
    fn returned(&self);
}
