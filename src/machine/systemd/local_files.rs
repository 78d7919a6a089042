//! Reads files and follows symbolic links without entering a file system that can block.
//!
//! A generator that touched an automount point would wait for systemd, which waits for the generator. And a unit may be
//! linked to a mount that has lost its majority.

use crate::host::mount_table::MountTable;
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

/// How the types of the file systems begin whose calls may wait for a process or for the network.
const BLOCKING_TYPES: [&str; 8] = ["autofs", "fuse", "nfs", "cifs", "smb", "ceph", "9p", "afs"];
/// As in the kernel.
const LINKS_MAX: u32 = 40;

static AVOIDED_POINTS: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
    let MountTable(mut mounts) = MountTable::own();
    mounts.retain(|mount| BLOCKING_TYPES.iter().any(|blocking| mount.fs_type.starts_with(blocking)));
    // systemd itself needs the root.
    mounts.into_iter().map(|mount| mount.path).filter(|point| point != Path::new("/")).collect()
});

pub fn read(file: &Path) -> Option<String> {
    let bytes = fs::read(local(file)?).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

pub fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    local(directory).and_then(|directory| fs::read_dir(directory).ok()).into_iter().flatten().flatten()
}

/// The absolute path without the links that can be read.
pub fn follow(path: &Path) -> PathBuf {
    let mut links_left = LINKS_MAX;
    follow_from(PathBuf::new(), path, &mut links_left)
}

fn local(path: &Path) -> Option<PathBuf> {
    Some(follow(path)).filter(|path| !may_block(path))
}

fn may_block(path: &Path) -> bool {
    AVOIDED_POINTS.iter().any(|point| path.starts_with(point))
}

fn follow_from(mut reached: PathBuf, path: &Path, links_left: &mut u32) -> PathBuf {
    for component in path.components() {
        if component == Component::ParentDir {
            reached.pop();
            continue;
        }
        reached.push(component);
        let may_follow = *links_left > 0 && !may_block(&reached);
        if may_follow && let Ok(target) = fs::read_link(&reached) {
            *links_left -= 1;
            reached.pop();
            reached = follow_from(reached, &target, links_left);
        }
    }
    reached
}
