//! The table of mounts of any process, and which of its mounts would outlive an unmount on the host.

use crate::fuse::table::MountInfo;
use std::path::Path;

/// The major and minor number of a mounted file system.
pub type Device = (u32, u32);

pub struct Table(pub Vec<MountInfo>);

/// How a process sees the local directory under a mount of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LocalView {
    /// Through a volume of a directory above the mount point.
    Above,
    /// Its volume is that directory, or is in it.
    Inside,
}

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

    /// Whether this namespace shows a local directory where the host has mounted this file system.
    pub fn local_view(&self, device: Device) -> Option<LocalView> {
        let host = Table::own();
        let views = host.0.iter().filter(|mount| mount.device == device).filter_map(|mount| {
            let local = host.parent_of(mount).filter(|local| !local.is_ours())?;
            let hidden = local.root.join(mount.path.strip_prefix(&local.path).ok()?);
            let volumes = self.0.iter().filter(|volume| volume.device == local.device);
            volumes.filter_map(|volume| self.view_through(volume, &hidden)).max()
        });
        // A machine may have mounted its local file system twice, as is usual with btrfs.
        let sees_mount = self.0.iter().any(|mount| mount.device == device);
        views.max().filter(|view| *view == LocalView::Inside || !sees_mount)
    }

    fn view_through(&self, volume: &MountInfo, hidden: &Path) -> Option<LocalView> {
        let (view, place) = match volume.root.starts_with(hidden) {
            true => (LocalView::Inside, volume.path.clone()),
            false => (LocalView::Above, volume.path.join(hidden.strip_prefix(&volume.root).ok()?)),
        };
        let is_covered = self.0.iter().any(|other| other.parent == volume.id && place.starts_with(&other.path));
        (!is_covered).then_some(view)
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
