//! The options and the shared state of one `keelfs cp`.

use keelfs_client::Client;
use parking_lot::Mutex;
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;

pub struct Copier<'a> {
    pub tree: &'a Client,
    pub recursive: bool,
    pub preserve: bool,
    /// The copy of a read-only directory must be writable while it is filled. These are such local directories, parents
    /// first, each with the added bits.
    pub added_permissions: Mutex<Vec<(PathBuf, u32)>>,
}

impl Copier<'_> {
    /// Children come first, because they may be out of reach once their parent has lost its permissions.
    pub fn remove_added_permissions(&self) -> std::io::Result<()> {
        for (path, added) in self.added_permissions.lock().drain(..).rev() {
            let mode = path.metadata()?.mode() & !added;
            set_permissions(&path, Permissions::from_mode(mode))?;
        }
        Ok(())
    }
}
