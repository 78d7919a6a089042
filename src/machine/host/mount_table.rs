//! The table of mounts of any process, compared with that of the host.
//!
//! A container's mount namespace can differ from the host's in two ways that matter:
//!
//! * A mount of keelfs hides the *local directory* at its mount point. A container that started before the mount has
//!   got that local directory as its volume, and keeps it. So the container's files do not reach the cluster
//!   ([`MountTable::local_view`]).
//! * A container keeps its volumes when the host unmounts, and so keeps the old mount alive
//!   ([`MountTable::would_keep`]).

use keelfs_fuse::table::MountInfo;
use std::path::Path;

/// The major and minor number.
pub type Device = (u32, u32);

pub struct MountTable(pub Vec<MountInfo>);

/// How a process sees the local directory. If a process has volumes of both kinds, `Inside` counts: it is the greater
/// variant, which `max` picks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LocalView {
    /// The process has a volume above the local directory, such as `/srv`.
    Above,
    /// The process has the local directory itself as a volume, or something in it.
    Inside,
}

impl MountTable {
    /// The table of this thread, which counts as that of the host.
    pub fn own() -> MountTable {
        MountTable(MountInfo::own())
    }

    /// `process` is a directory in `/proc`.
    pub fn of(process: &Path) -> MountTable {
        MountTable(MountInfo::all_of(process))
    }

    pub fn parent_of(&self, entry: &MountInfo) -> Option<&MountInfo> {
        self.0.iter().find(|other| other.id == entry.parent)
    }

    /// How this namespace shows the local directory on which the host has mounted `device`. `None`: it does not.
    pub(crate) fn local_view(&self, device: Device) -> Option<LocalView> {
        let host = MountTable::own();
        let of_host = host.0.iter().filter(|mount| mount.device == device);
        let view = of_host.filter_map(|mount| self.view_under(mount, &host)).max()?;

        // A machine may have mounted its local file system twice, as is usual with btrfs: say at `/` and at `/pool`.
        // keelfs hides `/srv/shared`, but not the same directory below `/pool`. So `Above` counts only for a process
        // that lacks the keelfs mount.
        let sees_mount = self.0.iter().any(|mount| mount.device == device);
        (view == LocalView::Inside || !sees_mount).then_some(view)
    }

    fn view_under(&self, mount: &MountInfo, host: &MountTable) -> Option<LocalView> {
        // If the mount point is itself in a keelfs mount, no local directory is hidden.
        let local = host.parent_of(mount).filter(|local| !local.is_ours())?;
        let hidden = local.root.join(mount.path.strip_prefix(&local.path).ok()?);
        let volumes = self.0.iter().filter(|volume| volume.device == local.device);
        volumes.filter_map(|volume| self.view_through(volume, &hidden)).max()
    }

    /// `hidden` is a path from the root of the volume's file system.
    fn view_through(&self, volume: &MountInfo, hidden: &Path) -> Option<LocalView> {
        // `path` is where this namespace would see the local files.
        let (view, path) = if volume.root.starts_with(hidden) {
            (LocalView::Inside, volume.path.clone())
        } else {
            (LocalView::Above, volume.path.join(hidden.strip_prefix(&volume.root).ok()?))
        };
        let is_covered = self.0.iter().any(|other| other.parent == volume.id && path.starts_with(&other.path));
        (!is_covered).then_some(view)
    }

    /// Whether this namespace would still have the file system of one of these mounts after the host has unmounted them
    /// all. That is so for the volume of a container, but not for a service with `PrivateTmp=`.
    pub(crate) fn would_keep(&self, of_host: &[MountInfo]) -> bool {
        let is_affected = |entry: &MountInfo| of_host.iter().any(|original| original.device == entry.device);
        self.0.iter().any(|entry| is_affected(entry) && !self.follows_host(entry, of_host))
    }

    /// Whether the kernel propagates the unmount of one of these mounts to the entry.
    fn follows_host(&self, entry: &MountInfo, of_host: &[MountInfo]) -> bool {
        // The path of a copy may have a prefix, as in `/host/srv/shared`.
        let is_copy_of = |original: &MountInfo| {
            original.root == entry.root && original.path.strip_prefix("/").is_ok_and(|path| entry.path.ends_with(path))
        };
        // To the kernel, an unmount is an event in the parent mount, and is repeated in the linked copies of that
        // parent. So the entry's parent must be linked too.
        let gets_propagation = entry.is_linked && self.parent_of(entry).is_some_and(|parent| parent.is_linked);
        gets_propagation && of_host.iter().any(is_copy_of)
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
            MountTable(MountInfo::parse_all(text.as_bytes())).would_keep(&host)
        };
        assert!(keeps("", "0:9 /app /data rw"));
        assert!(keeps("", "0:9 / /srv/shared rw master:2"));
        assert!(keeps("master:1 ", "0:9 /app /data rw master:2"));
        assert!(!keeps("master:1 ", "0:9 / /srv/shared rw master:2"));
        assert!(!keeps("master:1 ", "0:9 / /host/srv/shared rw master:2"));
        assert!(!keeps("", "0:10 / /other rw"));
    }
}
