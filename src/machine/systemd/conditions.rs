//! Finds the services whose start depends on a file in a mount, so that the generator can let them wait for the
//! majority.
//!
//! For example, a service with `ConditionPathExists=!/srv/shared/config` writes a default configuration. systemd tests
//! the condition itself, and its calls must fail during an outage, or the machine could not shut down. But systemd
//! takes each error for a missing file, so the service would start, and overwrite the file when the majority returns.
//! In the same way, a service with `EnvironmentFile=-/srv/shared/app.env` would start without its settings. So such a
//! service is ordered after a [`waiter`](super::waiter), whose process waits like any other.

use super::local_files::{entries, follow, read};
use super::quadlets;
use std::path::{Path, PathBuf};

const DIRECTORIES: [&str; 4] =
    ["/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system"];
/// What systemd replaces in the units of the system.
const SPECIFIERS: [(&str, &str); 6] =
    [("%E", "/etc"), ("%S", "/var/lib"), ("%C", "/var/cache"), ("%L", "/var/log"), ("%t", "/run"), ("%h", "/root")];

/// The services for which systemd tests or reads a path in one of these mounts, each with that mount's point.
pub fn services_testing(points: &[PathBuf]) -> Vec<(String, &PathBuf)> {
    let files = DIRECTORIES.iter().flat_map(|directory| files_of_services(Path::new(directory)));
    let texts = files.filter_map(|(service, file)| Some((service, read(&file)?)));
    let mut found = Vec::new();
    for (service, text) in texts.chain(quadlets::texts_of_services()) {
        let paths: Vec<PathBuf> = text.lines().filter_map(tested_path).map(|path| follow(&path)).collect();
        let tested = points.iter().filter(|point| {
            let point = follow(point);
            paths.iter().any(|path| path.starts_with(&point))
        });
        found.extend(tested.map(|point| (service.clone(), point)));
    }
    found
}

fn tested_path(line: &str) -> Option<PathBuf> {
    let (key, value) = line.trim().split_once('=')?;
    // A service that runs only while the mount is missing must not wait for the mount.
    if key.trim_end().ends_with("PathIsMountPoint") && value.trim_start_matches(['|', ' ', '\t']).starts_with('!') {
        return None;
    }
    let is_test = key.starts_with("Condition") || key.starts_with("Assert") || key.trim_end() == "EnvironmentFile";
    let value = value.trim_start_matches(['|', '!', '-', ' ', '\t']);
    let expand = |value: String, (specifier, directory)| value.replace::<&str>(specifier, directory);
    let path = PathBuf::from(SPECIFIERS.into_iter().fold(value.to_owned(), expand));
    (is_test && path.is_absolute()).then_some(path)
}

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
