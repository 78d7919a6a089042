//! Finds the quadlets that use a mount, so that keelfs's systemd generator can order their services after the mount. A
//! *quadlet* is a file from which Podman generates a service: see podman-systemd.unit(5).
//!
//! With Docker, it is enough to start the daemon after the mount. Podman has no daemon, so each service needs that
//! order itself. The usual way is `RequiresMountsFor=` in the quadlet, which orders the service after the mount's
//! systemd unit. But a node mounts by itself, without a line in fstab, so at boot systemd knows no such unit.

use super::local_files;
use std::fs;
use std::path::{Path, PathBuf};

const DIRECTORIES: [&str; 3] = ["/run/containers/systemd", "/etc/containers/systemd", "/usr/share/containers/systemd"];

/// The use may be indirect: `web.container` names `data.volume`, and that quadlet names the mount point.
pub fn services_using(points: &[PathBuf]) -> Vec<String> {
    let mut unmatched: Vec<Quadlet> = all().collect();

    let mut sought: Vec<String> = points.iter().map(|point| point.to_string_lossy().into()).collect();
    let mut services = Vec::new();
    while let Some(name) = sought.pop() {
        for quadlet in unmatched.extract_if(.., |quadlet| quadlet.mentions(&name)) {
            services.extend(quadlet.service());
            sought.push(quadlet.file_name);
        }
    }
    services
}

pub fn texts_of_services() -> impl Iterator<Item = (String, String)> {
    all().filter_map(|quadlet| Some((quadlet.service()?, quadlet.text)))
}

fn all() -> impl Iterator<Item = Quadlet> {
    let files = DIRECTORIES.iter().flat_map(|directory| files_below(Path::new(directory)));
    files.filter_map(|file| Quadlet::read(&file))
}

struct Quadlet {
    file_name: String,
    text: String,
}

impl Quadlet {
    fn read(file: &Path) -> Option<Quadlet> {
        Some(Quadlet { file_name: file.file_name()?.to_str()?.to_owned(), text: local_files::read(file)? })
    }

    /// The name may also be part of a longer one.
    fn mentions(&self, name: &str) -> bool {
        self.text.lines().any(|line| !line.trim_start().starts_with(['#', ';']) && line.contains(name))
    }

    /// `None`: the quadlet runs no container; it may describe a volume, for example.
    fn service(&self) -> Option<String> {
        let stem = self.file_name.strip_suffix(".container").or(self.file_name.strip_suffix(".kube"))?;
        let chosen = self.text.lines().find_map(|line| line.trim().strip_prefix("ServiceName="));
        Some(format!("{}.service", chosen.unwrap_or(stem)))
    }
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let is_directory = |entry: &fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    local_files::entries(directory)
        .flat_map(|entry| if is_directory(&entry) { files_below(&entry.path()) } else { vec![entry.path()] })
        .collect()
}
