//! Finds the services whose start depends on a file in a mount, so that the generator can let them wait for the majority.
//!
//! For example, a service with `ConditionPathExists=!/srv/shared/config` writes a default configuration. systemd tests
//! the condition itself, and its calls must fail during an outage, or the machine could not shut down. But systemd takes
//! each error for a missing file, so the service would start, and overwrite the file when the majority returns. So the
//! service is ordered after `keelfs-await@.service`, whose process waits like any other.

use super::quadlets;
use crate::host::mount_table::MountTable;
use std::fs;
use std::path::{Component, Path, PathBuf};

const DIRECTORIES: [&str; 4] =
    ["/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system"];
/// How the types of the file systems begin whose calls may wait for a process or for the network.
const BLOCKING_TYPES: [&str; 8] = ["autofs", "fuse", "nfs", "cifs", "smb", "ceph", "9p", "afs"];
/// As in the kernel.
const LINKS_MAX: u32 = 40;

/// The services that test a path in one of these mounts, each with that mount's point.
pub fn services_testing(points: &[PathBuf]) -> Vec<(String, &PathBuf)> {
    let links = LocalLinks::new();
    let files = DIRECTORIES.iter().flat_map(|directory| files_of_services(Path::new(directory)));
    let texts = files.filter_map(|(service, file)| Some((service, read_unless_in(points, &file)?)));
    let mut found = Vec::new();
    for (service, text) in texts.chain(quadlets::texts_of_services()) {
        let paths: Vec<PathBuf> = text.lines().filter_map(tested_path).map(|path| links.follow(path)).collect();
        let tested = points.iter().filter(|point| {
            let point = links.follow(point);
            paths.iter().any(|path| path.starts_with(&point))
        });
        found.extend(tested.map(|point| (service.clone(), point)));
    }
    found
}

/// The path that this line of a unit tests.
fn tested_path(line: &str) -> Option<&Path> {
    let (key, value) = line.trim().split_once('=')?;
    let is_test = key.starts_with("Condition") || key.starts_with("Assert");
    let path = Path::new(value.trim_start_matches(['|', '!', ' ', '\t']));
    (is_test && path.is_absolute()).then_some(path)
}

/// Follows symbolic links without entering a file system that can block. A generator that touched an automount point
/// would wait for systemd, which waits for the generator.
struct LocalLinks {
    avoided: Vec<PathBuf>,
}

impl LocalLinks {
    fn new() -> LocalLinks {
        let MountTable(mut mounts) = MountTable::own();
        mounts.retain(|mount| BLOCKING_TYPES.iter().any(|blocking| mount.fs_type.starts_with(blocking)));
        // systemd itself needs the root.
        mounts.retain(|mount| mount.path != Path::new("/"));
        LocalLinks { avoided: mounts.into_iter().map(|mount| mount.path).collect() }
    }

    fn follow(&self, path: &Path) -> PathBuf {
        let mut links_left = LINKS_MAX;
        self.follow_from(PathBuf::new(), path, &mut links_left)
    }

    fn follow_from(&self, mut reached: PathBuf, path: &Path, links_left: &mut u32) -> PathBuf {
        for component in path.components() {
            if component == Component::ParentDir {
                reached.pop();
                continue;
            }
            reached.push(component);
            let may_follow = *links_left > 0 && !self.avoided.iter().any(|point| reached.starts_with(point));
            if may_follow && let Ok(target) = fs::read_link(&reached) {
                *links_left -= 1;
                reached.pop();
                reached = self.follow_from(reached, &target, links_left);
            }
        }
        reached
    }
}

/// The unit files and drop-ins of the services in this directory, each with the name of its service.
fn files_of_services(directory: &Path) -> Vec<(String, PathBuf)> {
    let mut files = Vec::new();
    for entry in entries(directory) {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".service") {
            files.push((name, entry.path()));
        } else if let Some(stem) = name.strip_suffix(".service.d") {
            files.extend(entries(&entry.path()).map(|drop_in| (format!("{stem}.service"), drop_in.path())));
        }
    }
    files
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

/// A generator must not wait for a mount, to which `systemctl link` may have linked a unit file.
fn read_unless_in(points: &[PathBuf], file: &Path) -> Option<String> {
    if fs::read_link(file).is_ok_and(|target| points.iter().any(|point| target.starts_with(point))) {
        return None;
    }
    Some(String::from_utf8_lossy(&fs::read(file).ok()?).into_owned())
}
