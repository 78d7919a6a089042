//! The table of mounts of any process, and which of its mounts would outlive an unmount on the host.

use crate::fuse::table::MountInfo;
use std::path::Path;

/// The major and minor number of a mounted file system.
pub type Device = (u32, u32);

pub struct Table(pub Vec<MountInfo>);

impl Table {
    pub fn own() -> Table {
        Table::of(Path::new("/proc/thread-self"))
    }

    pub fn of(process: &Path) -> Table {
        Table(MountInfo::all_of(process))
    }

    pub fn parent_of(&self, entry: &MountInfo) -> Option<&MountInfo> {
        self.0.iter().find(|other| other.id == entry.parent)
    }

    /// Whether this namespace would keep one of these file systems after the host has unmounted all these mounts. A
    /// container keeps its volumes. A service with `PrivateTmp=` only has copies, which follow the host.
    pub fn would_keep(&self, of_host: &[MountInfo]) -> bool {
        let follows = |entry: &MountInfo| {
            let is_copy_of = |original: &MountInfo| {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_outlives_the_unmount_and_a_linked_copy_does_not() {
        let host = MountInfo::parse_all(b"2 1 0:9 / /srv/shared rw shared:2 - fuse.keelfs keelfs rw");
        let keeps = |root_tag: &str, mount: &str| {
            let text = format!("5 4 8:1 / / rw {root_tag}- ext4 sda rw\n6 5 {mount} - fuse.keelfs keelfs rw");
            Table(MountInfo::parse_all(text.as_bytes())).would_keep(&host)
        };
        assert!(keeps("", "0:9 /app /data rw"));
        assert!(keeps("", "0:9 / /srv/shared rw master:2"));
        assert!(keeps("master:1 ", "0:9 /app /data rw master:2"));
        assert!(!keeps("master:1 ", "0:9 / /srv/shared rw master:2"));
        assert!(!keeps("master:1 ", "0:9 / /host/srv/shared rw master:2"));
        assert!(!keeps("", "0:10 / /other rw"));
    }
}
