//! The options and the shared state of one `keelfs cp`. The other files of this directory add methods to [`Copier`].

use keelfs_client::Client;
use parking_lot::Mutex;
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;

/// What all tasks of one `keelfs cp` share.
pub struct Copier<'a> {
    pub tree: &'a Client,
    /// `--recursive`: directories are copied, and symbolic links are copied as links.
    pub recursive: bool,
    /// `--preserve`: a copy gets the permissions, the owner and the times of its source.
    pub preserve: bool,
    /// The copy of a read-only directory must be writable while it is filled. This lists such new local directories,
    /// each with the permission bits that were added for that time. Parents come first.
    pub added_permissions: Mutex<Vec<(PathBuf, u32)>>,
}

impl Copier<'_> {
    /// Takes the added permissions away again, when all files are copied. Children come first, because they may be out
    /// of reach once their parent has lost its permissions.
    pub fn remove_added_permissions(&self) -> std::io::Result<()> {
        for (path, added) in self.added_permissions.lock().drain(..).rev() {
            let mode = path.metadata()?.mode() & !added;
            set_permissions(&path, Permissions::from_mode(mode))?;
        }
        Ok(())
    }
}
