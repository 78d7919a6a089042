//! What `keelfs setup --containers` does to prepare a machine for containers.
//!
//! The file [`LIST`] names the units that use the mount, such as `docker.service`. These *listed* units start after the
//! mount, and stop before it.

use crate::error::{Context, ExitResult};
use crate::process::programs;
use keelfs_base::durable;
use std::path::Path;

/// The mount option with which a lost lock or change looks like something that programs already cope with: a crash.
pub(crate) const OPTION: &str = "restart";
pub(crate) const PREPARING_COMMAND: &str = "keelfs setup --containers && keelfs remount";
/// Exists only on a machine that was prepared for containers.
pub(crate) const LIST: &str = "/etc/keelfs/containers";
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
const UNIT_TYPES: &str = ".automount .device .mount .path .scope .service .slice .socket .swap .target .timer";

// keelfs may kill or stop a listed service in order to restart it on a new mount. The services in these three groups
// are exempt: listing one only orders its start and stop around the mount.
const ENGINES: &str = "containerd cri-docker crio docker k0scontroller k0sworker k3s k3s-agent kubelet podman \
                       podman-restart rke2-agent rke2-server snap.docker.dockerd";
const LOGINS: &str = "console-getty container-getty dropbear getty serial-getty ssh sshd user user-runtime-dir";
const KEELFS: &str = "keelfs keelfs-remount keelfs-shutdown";

pub(crate) fn must_keep_running(service: &str) -> bool {
    let name = service.trim_end_matches(".service");
    // An instance such as `getty@tty1` counts as `getty`.
    let stem = name.split_once('@').map_or(name, |(stem, _)| stem);
    [ENGINES, LOGINS, KEELFS].iter().flat_map(|names| names.split(' ')).any(|kept| kept == stem)
}

/// Whether this machine was prepared for containers.
pub(crate) fn are_chosen() -> bool {
    Path::new(LIST).exists()
}

pub fn hint() -> Option<String> {
    if are_chosen() {
        return None;
    }
    let engine = ["docker", "podman", "k3s", "kubelet"].into_iter().find(|name| programs::find(name).is_some())?;
    Some(format!("{engine} is installed: before containers use the mount, run `{PREPARING_COMMAND}`"))
}

/// The administrator's own choice stays.
pub(crate) fn missing_outage_options(options: &str) -> Vec<&'static str> {
    let is_decided = keelfs_fuse::split(options).iter().any(|option| option == OPTION || option == "norestart");
    if is_decided { Vec::new() } else { vec![OPTION] }
}

/// An existing list stays: the administrator may have edited it.
pub fn choose() -> ExitResult {
    if are_chosen() {
        return Ok(());
    }
    durable::replace(Path::new(LIST), DEFAULT_LIST.as_bytes(), 0o644).context(|| format!("cannot write {LIST}"))
}

pub(crate) fn units() -> Vec<String> {
    parse(&String::from_utf8_lossy(&std::fs::read(LIST).unwrap_or_default()))
}

/// The listed units that the administrator has added.
pub(crate) fn added_units() -> Vec<String> {
    let defaults = parse(DEFAULT_LIST);
    units().into_iter().filter(|unit| !defaults.contains(unit)).collect()
}

/// As for `systemctl`, a name that does not end in a type of unit is a service.
fn parse(text: &str) -> Vec<String> {
    let names = text.lines().filter_map(|line| line.split('#').next()).flat_map(str::split_whitespace);
    let has_type = |name: &str| UNIT_TYPES.split(' ').any(|suffix| name.ends_with(suffix));
    let with_type = |name: &str| if has_type(name) { name.into() } else { format!("{name}.service") };
    let may_be_unit = |name: &&str| name.is_ascii() && !name.contains('/');
    names.filter(may_be_unit).map(with_type).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dot_in_a_name_is_not_always_a_type() {
        assert_eq!(parse("php8.2-fpm backup.timer # old"), ["php8.2-fpm.service", "backup.timer"]);
    }
}
