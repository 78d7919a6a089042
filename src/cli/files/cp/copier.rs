//! How this `cp` copies.

use crate::client::Client;

pub struct Copier<'a> {
    pub tree: &'a Client,
    pub recursive: bool,
    pub preserve: bool,
    /// The permissions that new files do not get.
    pub umask: u32,
}

impl Copier<'_> {
    /// The permissions of a new file or directory, from those of its source.
    pub fn new_mode(&self, source: u32) -> u32 {
        if self.preserve { source & 0o777 } else { source & 0o777 & !self.umask }
    }
}
