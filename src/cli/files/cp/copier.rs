//! How this `cp` copies.

use crate::client::Client;
use parking_lot::Mutex;
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;

pub struct Copier<'a> {
    pub tree: &'a Client,
    pub recursive: bool,
    pub preserve: bool,
    /// New local directories, each with the permissions that it has only while it is filled. Parents come first.
    pub opened_up: Mutex<Vec<(PathBuf, u32)>>,
}

impl Copier<'_> {
    pub fn close_directories(&self) -> std::io::Result<()> {
        self.opened_up.lock().drain(..).rev().try_for_each(|(path, added)| {
            set_permissions(&path, Permissions::from_mode(path.metadata()?.mode() & !added))
        })
    }
}
