//! Finds the services whose start depends on a file in a mount, so that the generator can let them wait for the majority.
//!
//! For example, a service with `ConditionPathExists=!/srv/shared/config` writes a default configuration. systemd tests
//! the condition itself, and its calls must fail during an outage, or the machine could not shut down. But systemd takes
//! each error for a missing file, so the service would start, and overwrite the file when the majority returns. So the
//! service is ordered after `keelfs-await@.service`, whose process waits like any other.
//!
//! Deliberately absent: following symbolic links in conditions. A generator that touches an automount point would wait
//! for systemd, which waits for the generator.

use super::quadlets;
use std::fs;
use std::path::{Path, PathBuf};

const DIRECTORIES: [&str; 4] =
    ["/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system"];

/// The services that test a path in one of these mounts, each with that mount's point.
pub fn services_testing(points: &[PathBuf]) -> Vec<(String, &PathBuf)> {
    let files = DIRECTORIES.iter().flat_map(|directory| files_of_services(Path::new(directory)));
    let texts = files.filter_map(|(service, file)| Some((service, read_unless_in(points, &file)?)));
    let mut found = Vec::new();
    for (service, text) in texts.chain(quadlets::texts_of_services()) {
        let tested = points.iter().filter(|point| text.lines().any(|line| is_test_in(point, line)));
        found.extend(tested.map(|point| (service.clone(), point)));
    }
    found
}

/// Whether this line of a unit tests a path in the mount.
fn is_test_in(point: &Path, line: &str) -> bool {
    let Some((key, value)) = line.trim().split_once('=') else { return false };
    let is_test = key.starts_with("Condition") || key.starts_with("Assert");
    is_test && Path::new(value.trim_start_matches(['|', '!', ' ', '\t'])).starts_with(point)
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
