//! What `keelfs setup --containers` chooses.

use crate::cli::error::{CliResult, Context};
use crate::durable;
use std::path::Path;

/// Volumes are several times as fast with the first. The second keeps a web server from serving deleted files.
pub const MOUNT_OPTIONS: [&str; 2] = ["write-behind", "snapshots=root"];
/// Exists on a machine that was prepared for containers.
const LIST: &str = "/etc/keelfs/containers";
const DEFAULT_LIST: &str = "\
# These units start after the mount of keelfs, and stop before it. They need not be installed.
# After a change: systemctl daemon-reload
containerd.service
crio.service
docker.service
k3s.service
k3s-agent.service
kubelet.service
podman.service
podman-restart.service
snap.docker.dockerd.service
";

pub fn are_chosen() -> bool {
    Path::new(LIST).exists()
}

/// An edited list stays.
pub fn choose() -> CliResult {
    if are_chosen() {
        return Ok(());
    }
    durable::replace(Path::new(LIST), DEFAULT_LIST.as_bytes(), 0o644).context(|| format!("cannot write {LIST}"))
}

/// The listed units. As for `systemctl`, a name without a suffix is a service.
pub fn units() -> Vec<String> {
    let text = std::fs::read(LIST).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let names = text.lines().filter_map(|line| line.split('#').next()).flat_map(str::split_whitespace);
    let with_suffix = |name: &str| if name.contains('.') { name.into() } else { format!("{name}.service") };
    names.filter(|name| name.is_ascii() && !name.contains('/')).map(with_suffix).collect()
}
