//! The compare-and-swap with which `keelfs update` stores the new content of a file, through a mount.
//!
//! The preparation may take long, but changes nothing that others see. Then one short last step makes the change, and
//! fails if the file has changed since it was read. So the update needs to block signals only for that step.

use super::draft::Draft;
use crate::mounted_path::link_to;
use keelfs_base::limits::XATTR_VALUE_BYTES_MAX;
use keelfs_fs::LogIndex;
use rustix::fs::{AtFlags, CWD, XattrFlags, fgetxattr, fsetxattr, linkat, setxattr};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// Each value of an attribute begins with a line of parameters, for which 128 bytes are reserved.
const PART_BYTES: usize = XATTR_VALUE_BYTES_MAX - 128;

/// The last step of a prepared compare-and-swap.
pub enum Swap {
    /// The attribute is set by path, and not on the open file. So if another file has taken the name, the version of
    /// that file is compared, and the step fails.
    Attribute {
        name: &'static str,
        value: Vec<u8>,
    },
    /// Give this new file its first name, which fails if another file has got that name meanwhile. With the name, the
    /// file may inherit the expiry of its directory, which is removed again if `is_permanent`.
    Link {
        file: File,
        is_permanent: bool,
    },
    Rename(Draft),
}

impl Swap {
    /// A `ttl_ns` of 0 removes the expiry, and `None` keeps it.
    pub fn of_existing(file: &File, version: LogIndex, ttl_ns: Option<u64>, content: &[u8]) -> io::Result<Swap> {
        let condition = match ttl_ns {
            Some(ns) => format!("{} ttl={ns}ns", version.0),
            None => version.0.to_string(),
        };
        if content.len() <= PART_BYTES {
            return Ok(Swap::Attribute { name: "keelfs.cas", value: with_line(&condition, content) });
        }

        // A larger content is handed to the mount in parts, under a random id.
        let id = uuid::Uuid::new_v4().simple();
        for (number, part) in content.chunks(PART_BYTES).enumerate() {
            let offset = number * PART_BYTES;
            let value = with_line(&format!("{id} {offset}"), part);
            fsetxattr(file, "keelfs.stage", &value, XattrFlags::empty())?;
        }
        let value = format!("{id} {} {condition}", content.len()).into_bytes();
        Ok(Swap::Attribute { name: "keelfs.cas-staged", value })
    }

    /// `file` has no name yet. With a `ttl_ns` of 0 it never expires, and with `None` its directory decides.
    pub fn of_new(mut file: File, ttl_ns: Option<u64>, content: &[u8]) -> io::Result<Swap> {
        if let Some(ns) = ttl_ns.filter(|ns| *ns > 0) {
            let value = format!("{ns}ns");
            fsetxattr(&file, "keelfs.ttl", value.as_bytes(), XattrFlags::empty())?;
        }
        file.write_all(content)?;
        // With write-behind, this reports a lost write now, while it is certain that the update was not made.
        file.sync_all()?;
        Ok(Swap::Link { file, is_permanent: ttl_ns == Some(0) })
    }

    pub fn make(&mut self, path: &Path) -> io::Result<()> {
        match self {
            Swap::Rename(draft) => draft.rename(),
            Swap::Attribute { name, value } => Ok(setxattr(path, *name, value, XattrFlags::empty())?),
            Swap::Link { file, is_permanent } => {
                linkat(CWD, link_to(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?;
                // The change is made now. But the caller takes some errnos as proof that nothing has changed. So later
                // errors are wrapped by `Error::other`, which hides their errno.
                if *is_permanent {
                    // Only `ENODATA` proves that the file has inherited no expiry.
                    let may_expire = fgetxattr(&*file, "keelfs.ttl", &mut [0_u8; 0]).err() != Some(Errno::NODATA);
                    if may_expire {
                        fsetxattr(&*file, "keelfs.ttl", b"0", XattrFlags::empty()).map_err(io::Error::other)?;
                    }
                }
                // As in `of_new`, the sync reports a change that write-behind has lost.
                file.sync_all().map_err(io::Error::other)
            }
        }
    }
}

fn with_line(line: &str, bytes: &[u8]) -> Vec<u8> {
    [line.as_bytes(), b"\n", bytes].concat()
}
