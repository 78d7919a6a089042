//! Finds the quadlets that use a mount: see podman-systemd.unit(5). Podman has no daemon that could wait for the mount,
//! and the `RequiresMountsFor=` of a quadlet has no effect on a node, whose mount has no unit at boot.

use std::fs;
use std::path::{Path, PathBuf};

const DIRECTORIES: [&str; 3] = ["/run/containers/systemd", "/etc/containers/systemd", "/usr/share/containers/systemd"];

/// The services of the quadlets that name one of these mount points, or a quadlet that does, such as that of a volume.
pub fn services_using(points: &[PathBuf]) -> Vec<String> {
    let files = DIRECTORIES.iter().flat_map(|directory| files_below(Path::new(directory)));
    let read = |file: PathBuf| Some((file.file_name()?.to_str()?.to_owned(), fs::read_to_string(&file).ok()?));
    let mut others: Vec<(String, String)> = files.filter_map(read).collect();
    let mut sought: Vec<String> = points.iter().map(|point| point.to_string_lossy().into()).collect();
    let mut services = Vec::new();
    while let Some(word) = sought.pop() {
        let has_word = |line: &str| !line.trim_start().starts_with(['#', ';']) && line.contains(&word);
        for (name, text) in others.extract_if(.., |(_, text)| text.lines().any(has_word)) {
            services.extend(service_of(&name, &text));
            sought.push(name);
        }
    }
    services
}

fn service_of(file_name: &str, text: &str) -> Option<String> {
    let stem = file_name.strip_suffix(".container").or(file_name.strip_suffix(".kube"))?;
    let chosen = text.lines().find_map(|line| line.trim().strip_prefix("ServiceName="));
    Some(format!("{}.service", chosen.unwrap_or(stem)))
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let is_directory = |entry: &fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    entries
        .flat_map(|entry| if is_directory(&entry) { files_below(&entry.path()) } else { vec![entry.path()] })
        .collect()
}
