//! The attributes that the kernel gets for `.snapshots`, and for the inodes in it.
//!
//! Programs in a snapshot may have security flaws that were fixed since. So files have no set-ID bits here, and devices
//! are hidden. For the same reason, [`super::queries`] hides file capabilities.

use crate::files::alias::{Alias, is_alias};
use crate::mount::options::SnapshotAccess;
use crate::operations::call::{Call, typed};
use fuser::Errno;
use keelfs_fs::{Attributes, FileKind, Ino, Query};

impl Call {
    /// `ino` is not an alias.
    pub(super) async fn cluster_attributes(&self, ino: Ino) -> Result<Attributes, Errno> {
        typed(self.query_proxy(Query::Attributes { ino }).await?)
    }

    /// The mode and the owner of `.snapshots` express the mount option `snapshots`, so that the kernel enforces who may
    /// enter.
    pub(super) fn as_snapshots_directory(&self, live: Attributes) -> Attributes {
        let access = self.mounted.options.snapshots;
        let allowed_bits = if access == SnapshotAccess::All { 0o777 } else { 0o700 };
        // The write bits stay, because a program may create a name in `.snapshots`, which then becomes a real
        // directory.
        let mode = (live.mode | 0o555) & allowed_bits;
        let uid = if access == SnapshotAccess::Root { self.private_owner().unwrap_or(0) } else { live.uid };
        // Programs such as `find` take a directory's link count of 1 to mean an unknown number of subdirectories.
        Attributes { ino: Alias::of_snapshots_directory(live.ino).number(), uid, mode, nlink: 1, ..live }
    }
}

/// `from`: any alias within the same `.snapshots`.
pub fn for_kernel(from: Alias, found: Attributes) -> Attributes {
    let privileges = if found.kind == FileKind::Directory { 0 } else { libc::S_ISUID | libc::S_ISGID };
    Attributes { ino: Alias { ino: found.ino, ..from }.number(), mode: found.mode & !privileges, ..found }
}

pub fn is_hidden(attributes: &Attributes) -> bool {
    is_alias(attributes.ino) && matches!(attributes.kind, FileKind::CharDevice | FileKind::BlockDevice)
}
