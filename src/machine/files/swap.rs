//! The two halves of a compare-and-swap: preparing it changes nothing, and one last step makes it.

use super::draft::Draft;
use crate::fs::LogIndex;
use crate::limits::XATTR_VALUE_BYTES_MAX;
use crate::machine::mounted_path::link_to;
use rustix::fs::{AtFlags, CWD, XattrFlags, fgetxattr, fsetxattr, linkat, setxattr};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// The content in one attribute, in bytes. The rest is for its first line.
const PART_BYTES: usize = XATTR_VALUE_BYTES_MAX - 128;

/// The last step of a swap.
pub enum Swap {
    /// Set this attribute. The step goes by path, so it fails if another file has taken the name.
    Attribute { name: &'static str, value: Vec<u8> },
    /// Give this file its first name. With the name, it may get the expiry of its directory.
    Link { file: File, is_permanent: bool },
    /// Rename this file over the old one.
    Rename(Draft),
}

impl Swap {
    /// Prepare the replacement of an existing file. `ttl_ns`: `None` keeps the expiry.
    pub fn of_existing(file: &File, version: LogIndex, ttl_ns: Option<u64>, content: &[u8]) -> io::Result<Swap> {
        let condition = match ttl_ns {
            Some(ns) => format!("{} ttl={ns}ns", version.0),
            None => version.0.to_string(),
        };
        if content.len() <= PART_BYTES {
            return Ok(Swap::Attribute { name: "keelfs.cas", value: with_line(&condition, content) });
        }
        let id = uuid::Uuid::new_v4().simple();
        for (number, part) in content.chunks(PART_BYTES).enumerate() {
            let value = with_line(&format!("{id} {}", number * PART_BYTES), part);
            fsetxattr(file, "keelfs.stage", &value, XattrFlags::empty()).map_err(of_older_mount)?;
        }
        let value = format!("{id} {} {condition}", content.len()).into_bytes();
        Ok(Swap::Attribute { name: "keelfs.cas-staged", value })
    }

    /// Prepare a new file, which has no name yet.
    pub fn of_new(mut file: File, ttl_ns: Option<u64>, content: &[u8]) -> io::Result<Swap> {
        if let Some(ns) = ttl_ns.filter(|ns| *ns > 0) {
            let value = format!("{ns}ns");
            fsetxattr(&file, "keelfs.ttl", value.as_bytes(), XattrFlags::empty()).map_err(of_older_mount)?;
        }
        file.write_all(content)?;
        // With write-behind, a lost write is then reported while the outcome is still certain.
        file.sync_all()?;
        Ok(Swap::Link { file, is_permanent: ttl_ns == Some(0) })
    }

    pub fn make(&mut self, path: &Path) -> io::Result<()> {
        match self {
            Swap::Rename(draft) => draft.rename(),
            Swap::Attribute { name, value } => Ok(setxattr(path, *name, value, XattrFlags::empty())?),
            Swap::Link { file, is_permanent } => {
                linkat(CWD, link_to(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?;
                // The link may be made, so no later error must pass for a refusal.
                if *is_permanent && fgetxattr(&*file, "keelfs.ttl", &mut [0_u8; 0]).err() != Some(Errno::NODATA) {
                    fsetxattr(&*file, "keelfs.ttl", b"0", XattrFlags::empty()).map_err(io::Error::other)?;
                }
                file.sync_all().map_err(io::Error::other)
            }
        }
    }
}

fn with_line(line: &str, bytes: &[u8]) -> Vec<u8> {
    [line.as_bytes(), b"\n", bytes].concat()
}

/// A mount of an earlier release knows neither `stage`, nor an expiry of a file without a name.
fn of_older_mount(errno: Errno) -> io::Error {
    match errno.raw_os_error() {
        libc::EINVAL | libc::ESTALE => io::Error::from_raw_os_error(libc::EOPNOTSUPP),
        _ => errno.into(),
    }
}
