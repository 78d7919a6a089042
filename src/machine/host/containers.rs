//! What `keelfs setup --containers` does to prepare a machine for containers.
//!
//! It adds mount options that suit volumes, such as `write-behind` and `hard`, unless the administrator has decided
//! otherwise. And it creates the file [`LIST`], which names the units that use the mount, such as `docker.service`.
//! These *listed* units start after the mount, and stop before it.

use crate::durable;
use crate::fuse::{self, MountOptions};
use crate::machine::error::{Context, ExitResult};
use crate::machine::process::programs;
use std::path::Path;

/// The mount option with which volumes are several times as fast.
const WRITE_BEHIND: &str = "write-behind";
/// The mount option that restricts `.snapshots` to root, so that a web server does not serve deleted files from there.
const SNAPSHOTS: &str = "snapshots=root";
/// The mount options with which an outage looks like something that programs already cope with: like a slow disk with
/// `hard`, and like a crash with `restart`. Each is paired with its opposite, which the administrator may have chosen.
const OUTAGE_OPTIONS: [[&str; 2]; 2] = [["hard", "soft"], ["restart", "norestart"]];
/// The shell command that prepares a machine for containers, if the machine is already set up.
pub const PREPARING_COMMAND: &str = "keelfs setup --containers && keelfs remount";
/// The file with the listed units. It exists only on a machine that was prepared for containers.
pub const LIST: &str = "/etc/keelfs/containers";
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
// (container engines, logins, and keelfs itself) are exempt: listing one of them only orders its start and stop around
// the mount.
const ENGINES: &str = "containerd cri-docker crio docker k0scontroller k0sworker k3s k3s-agent kubelet podman \
                       podman-restart rke2-agent rke2-server snap.docker.dockerd";
const LOGINS: &str = "console-getty container-getty dropbear getty serial-getty ssh sshd user user-runtime-dir";
const KEELFS: &str = "keelfs keelfs-remount keelfs-shutdown";

/// Whether this service is an engine, holds logins, or is a part of keelfs.
pub fn must_keep_running(service: &str) -> bool {
    let name = service.trim_end_matches(".service");
    // An instance such as `getty@tty1` counts as `getty`.
    let stem = name.split_once('@').map_or(name, |(stem, _)| stem);
    [ENGINES, LOGINS, KEELFS].iter().flat_map(|names| names.split(' ')).any(|kept| kept == stem)
}

/// Whether this machine was prepared for containers.
pub fn are_chosen() -> bool {
    Path::new(LIST).exists()
}

/// The advice to prepare this machine for containers. `None`: it is prepared, or has no engine.
pub fn hint() -> Option<String> {
    if are_chosen() {
        return None;
    }
    let engine = ["docker", "podman", "k3s", "kubelet"].into_iter().find(|name| programs::find(name).is_some())?;
    Some(format!("{engine} is installed: before containers use the mount, run `{PREPARING_COMMAND}`"))
}

/// The options for containers that these comma-separated options lack. The administrator's own choices stay.
pub fn missing_options(options: &str) -> Vec<&'static str> {
    let own = fuse::split(options);
    let has = |name: &str| own.iter().any(|option| option.split('=').next() == Some(name));
    // Options such as `sync` and `consistency=` can rule out write-behind. The parser of options knows which do.
    let with_write_behind = [&own[..], &[WRITE_BEHIND.into()]].concat();
    let allows_write_behind = || MountOptions::default().take_known(&with_write_behind).is_ok();

    let mut missing = Vec::new();
    if !has(WRITE_BEHIND) && allows_write_behind() {
        missing.push(WRITE_BEHIND);
    }
    if !has("snapshots") {
        missing.push(SNAPSHOTS);
    }
    missing.extend(missing_outage_options(options));
    missing
}

/// Like [`missing_options`], but only for `hard` and `restart`.
pub fn missing_outage_options(options: &str) -> Vec<&'static str> {
    let own = fuse::split(options);
    let is_decided = |pair: &[&str; 2]| own.iter().any(|option| pair.contains(&option.as_ref()));
    OUTAGE_OPTIONS.iter().filter(|pair| !is_decided(pair)).map(|[option, _]| *option).collect()
}

/// Creates [`LIST`] with the default units, unless it exists: the administrator may have edited it.
pub fn choose() -> ExitResult {
    if are_chosen() {
        return Ok(());
    }
    durable::replace(Path::new(LIST), DEFAULT_LIST.as_bytes(), 0o644).context(|| format!("cannot write {LIST}"))
}

/// The listed units.
pub fn units() -> Vec<String> {
    parse(&String::from_utf8_lossy(&std::fs::read(LIST).unwrap_or_default()))
}

/// The listed units that the administrator has added.
pub fn added_units() -> Vec<String> {
    let defaults = parse(DEFAULT_LIST);
    units().into_iter().filter(|unit| !defaults.contains(unit)).collect()
}

/// The units in the text of a list. As for `systemctl`, a name that does not end in a type of unit is a service.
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

    #[test]
    fn the_choices_of_the_administrator_stay() {
        assert_eq!(missing_options(""), ["write-behind", "snapshots=root", "hard", "restart"]);
        assert_eq!(missing_options("tls=/keys,write-behind=15s,snapshots=off"), ["hard", "restart"]);
        assert_eq!(missing_options("consistency=local,soft,norestart"), ["snapshots=root"]);
    }
}
