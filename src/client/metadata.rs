//! What is known about a file, besides its contents.

use keelfs_fs::{Attributes, FileKind, Name, Timestamp};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The metadata of a file, directory or other object, as of one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata(#[doc(hidden)] pub Attributes);

impl Metadata {
    /// A regular file, a directory, a symbolic link, …
    pub fn kind(&self) -> FileKind {
        self.0.kind
    }

    /// Whether it is a regular file.
    pub fn is_file(&self) -> bool {
        self.0.kind == FileKind::File
    }

    /// Whether it is a directory.
    pub fn is_dir(&self) -> bool {
        self.0.kind == FileKind::Directory
    }

    /// The size in bytes.
    pub fn size(&self) -> u64 {
        self.0.size
    }

    /// The version of the contents, as in `user.keelfs.version`. It rises with every change of the contents, and is
    /// never 0.
    pub fn version(&self) -> u64 {
        self.0.version.0
    }

    /// The permissions, with setuid, setgid and sticky.
    pub fn mode(&self) -> u32 {
        self.0.mode
    }

    /// The owner.
    pub fn uid(&self) -> u32 {
        self.0.uid
    }

    /// The group.
    pub fn gid(&self) -> u32 {
        self.0.gid
    }

    /// The time of the last change of the contents, unless somebody has set another one.
    pub fn modified(&self) -> SystemTime {
        system_time(self.0.mtime)
    }
}

/// A timestamp that `SystemTime` cannot hold becomes the start of 1970.
pub fn system_time(time: Timestamp) -> SystemTime {
    let seconds = Duration::from_secs(time.seconds.unsigned_abs());
    let whole = if time.seconds < 0 { UNIX_EPOCH.checked_sub(seconds) } else { UNIX_EPOCH.checked_add(seconds) };
    // As in `struct timespec`, the nanoseconds count forwards even if the seconds are negative.
    whole.and_then(|whole| whole.checked_add(Duration::from_nanos(time.nanos.into()))).unwrap_or(UNIX_EPOCH)
}

/// An entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    #[doc(hidden)]
    pub name: Name,
    #[doc(hidden)]
    pub metadata: Metadata,
}

impl DirEntry {
    /// The name, without the path of the directory.
    pub fn name(&self) -> &OsStr {
        OsStr::from_bytes(self.name.as_bytes())
    }

    /// The metadata when the entry was listed.
    pub fn metadata(&self) -> Metadata {
        self.metadata
    }
}
