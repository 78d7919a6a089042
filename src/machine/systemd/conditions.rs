//! Finds the services whose start depends on a file in a mount, so that the generator can have them test that again.
//!
//! For example, a service with `ConditionPathExists=!/srv/shared/config` writes a default configuration. systemd tests
//! the condition itself, and its calls must fail during an outage, or the machine could not shut down. But systemd takes
//! each error for a missing file, so the service would start, and overwrite the file when the majority returns. The
//! second test runs in a process of the service, which waits for the majority like any other.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const DIRECTORIES: [&str; 4] =
    ["/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system"];
/// The second test. With `+`, it has the rights of systemd, and not those of the service.
pub const DROP_IN: &str = "[Service]\nExecCondition=+systemd-analyze condition --quiet --unit=%n\n";

/// The services that need the second test, and can run it.
pub fn services_testing(points: &[PathBuf]) -> BTreeSet<String> {
    let mut services = BTreeSet::new();
    let mut confined = BTreeSet::new();
    for (service, file) in DIRECTORIES.iter().flat_map(|directory| files_of_services(Path::new(directory))) {
        let text = read_unless_in(points, &file).unwrap_or_default();
        for (key, value) in text.lines().filter_map(|line| line.trim().split_once('=')) {
            if is_test_in(points, key, value) {
                services.insert(service.clone());
            } else if key.starts_with("RootDirectory") || key.starts_with("RootImage") {
                // Even with `+`, the test would run below that root, and fail at each start.
                confined.insert(service.clone());
            }
        }
    }
    if services.is_empty() || !can_test_units() { BTreeSet::new() } else { &services - &confined }
}

/// Whether this setting of a unit tests a path in one of these mounts.
fn is_test_in(points: &[PathBuf], key: &str, value: &str) -> bool {
    let path = Path::new(value.trim_start_matches(['|', '!', ' ', '\t']));
    let is_test = key.starts_with("Condition") || key.starts_with("Assert");
    is_test && is_in(points, path)
}

fn is_in(points: &[PathBuf], path: &Path) -> bool {
    points.iter().any(|point| path.starts_with(point))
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
    if fs::read_link(file).is_ok_and(|target| is_in(points, &target)) {
        return None;
    }
    Some(String::from_utf8_lossy(&fs::read(file).ok()?).into_owned())
}

/// Before systemd 250, the second test would fail at each start.
fn can_test_units() -> bool {
    let asked = Command::new("systemd-analyze").args(["--unit=any", "--version"]).output();
    asked.is_ok_and(|output| output.status.success())
}
