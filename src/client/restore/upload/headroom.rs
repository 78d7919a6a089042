//! The limits of an upload, and the messages for a tree that exceeds them. An upload can take hours, so it counts what
//! it creates, and fails early.

use crate::{Error, ErrorKind};

pub fn too_many_names() -> Error {
    Error::other("too many names are directly in the target and in what replaces it; restore it into a new directory")
}

pub fn above_quota() -> Error {
    let why = "it holds more than a quota above it allows; raise that (see `keelfs quota`), or restore elsewhere";
    Error::new(ErrorKind::QuotaExceeded, why)
}

/// How much more an upload may create. With more, the publishing command would be refused.
#[derive(Clone, Copy)]
pub struct Headroom {
    /// The room for the names directly in the hidden directory. Each name counts for its length plus
    /// [`EXCHANGED_NAME_BYTES`].
    ///
    /// [`EXCHANGED_NAME_BYTES`]: keelfs_base::limits::EXCHANGED_NAME_BYTES
    pub name_bytes: usize,
    /// Each new name counts as one.
    pub files: u64,
    /// Quotas count a file with hard links once for each name.
    pub bytes: u64,
}
