//! The table of mounts of any process, with the fields that tell bind mounts and copies apart: see proc(5).

use crate::fuse::table::{FILE_SYSTEM_TYPE, unescape};
use std::path::{Path, PathBuf};

/// The major and minor number of a mounted file system.
pub type Device = (u32, u32);

/// `major:minor`
pub fn parse_device(text: &str) -> Option<Device> {
    let (major, minor) = text.split_once(':')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

#[derive(Clone, Debug)]
pub struct Entry {
    id: String,
    parent: String,
    pub device: Device,
    /// The directory of the file system that this mount shows.
    pub root: PathBuf,
    pub path: PathBuf,
    pub flags: String,
    /// Whether mounts and unmounts of other namespaces reach this one.
    is_linked: bool,
    pub fs_type: String,
}

impl Entry {
    pub fn is_keelfs(&self) -> bool {
        self.fs_type == FILE_SYSTEM_TYPE
    }
}

pub struct Table(pub Vec<Entry>);

impl Table {
    pub fn own() -> Table {
        Table::of(Path::new("/proc/thread-self"))
    }

    pub fn of(process: &Path) -> Table {
        Table::parse(&std::fs::read(process.join("mountinfo")).unwrap_or_default())
    }

    fn parse(text: &[u8]) -> Table {
        Table(text.split(|byte| *byte == b'\n').filter_map(parse_line).collect())
    }

    pub fn parent_of(&self, entry: &Entry) -> Option<&Entry> {
        self.0.iter().find(|other| other.id == entry.parent)
    }

    /// Whether this namespace would keep one of these file systems after the host has unmounted all these mounts. A
    /// container keeps its volumes. A service with `PrivateTmp=` only has copies, which follow the host.
    pub fn would_keep(&self, of_host: &[Entry]) -> bool {
        let follows = |entry: &Entry| {
            let is_copy_of = |original: &Entry| {
                original.root == entry.root
                    && original.path.strip_prefix("/").is_ok_and(|path| entry.path.ends_with(path))
            };
            entry.is_linked
                && self.parent_of(entry).is_some_and(|parent| parent.is_linked)
                && of_host.iter().any(is_copy_of)
        };
        self.0.iter().any(|entry| of_host.iter().any(|original| original.device == entry.device) && !follows(entry))
    }
}

fn parse_line(line: &[u8]) -> Option<Entry> {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let [id, parent, device, root, path, flags, ref rest @ ..] = fields[..] else { return None };
    let (tags, rest) = rest.split_at(rest.iter().position(|field| *field == b"-")?);
    Some(Entry {
        id: text(id),
        parent: text(parent),
        device: parse_device(&text(device))?,
        root: unescape(root),
        path: unescape(path),
        flags: text(flags),
        is_linked: tags.iter().any(|tag| tag.starts_with(b"shared:") || tag.starts_with(b"master:")),
        fs_type: text(rest.get(1)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_outlives_the_unmount_and_a_linked_copy_does_not() {
        let host = Table::parse(b"2 1 0:9 / /srv/shared rw shared:2 - fuse.keelfs keelfs rw");
        let keeps = |root_tag: &str, mount: &str| {
            let text = format!("5 4 8:1 / / rw {root_tag}- ext4 sda rw\n6 5 {mount} - fuse.keelfs keelfs rw");
            Table::parse(text.as_bytes()).would_keep(&host.0)
        };
        assert!(keeps("", "0:9 /app /data rw"));
        assert!(keeps("", "0:9 / /srv/shared rw master:2"));
        assert!(keeps("master:1 ", "0:9 /app /data rw master:2"));
        assert!(!keeps("master:1 ", "0:9 / /srv/shared rw master:2"));
        assert!(!keeps("master:1 ", "0:9 / /host/srv/shared rw master:2"));
        assert!(!keeps("", "0:10 / /other rw"));
    }
}
