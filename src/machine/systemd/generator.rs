//! The systemd generator of keelfs (see systemd.generator(7)), which orders other units around the node and the mounts.
//!
//! For example, Docker must start after the mount, or its containers would get the empty local directory as a volume.
//! So the generator writes drop-ins such as `docker.service.d/keelfs.conf`.
//!
//! The *shutdown unit*, `keelfs-shutdown.service`, ends the mounts and the node when it stops. So whatever they need
//! until then is ordered before that unit.

use super::{conditions, quadlets};
use crate::error::{Context, ExitResult};
use crate::host::containers;
use crate::host::fstab::{self, FstabLine};
use crate::host::manager::{self, NODE_UNIT, SHUTDOWN_UNIT};
use crate::settings;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

/// With one of these options, the administrator has chosen how long a mount waits.
const WAIT_OPTIONS: [&str; 5] = ["bg", "fg", "retry", "x-systemd.mount-timeout", "x-systemd.automount"];
/// How long a mount waits for its cluster at boot: as long as a mount with the option `bg` tries by default.
const BOOT_WAIT: &str = "10000min";
/// The services of known VPNs, which need not be installed. The nodes may be reachable only through one of them. Most
/// VPNs are not ordered before `network.target`, and so would stop at the first moment of a shutdown.
const VPNS: &str = "\
    awg-quick@ cjdns dnclient fastd fastd@ husarnet innernet@ ipsec nebula nebula@ netbird netbird@ netclient openvpn \
    openvpn@ openvpn-client@ openvpn-server@ snap.tailscale.tailscaled softether-vpnclient strongswan \
    strongswan-starter strongswan-swanctl tailscaled tinc tinc@ twingate vpncloud@ warp-svc wg-quick@ xl2tpd yggdrasil \
    zerotier-one";
/// The services that index all files for locate(1). They skip other network file systems by a list in their own
/// settings. In keelfs, they would read the whole tree on each machine, and wait through each outage.
const INDEXERS: [&str; 3] = ["plocate-updatedb.service", "mlocate-updatedb.service", "updatedb.service"];

pub fn generate(directory: &Path) -> ExitResult {
    // A VPN must stop after the shutdown unit, so it is ordered before that unit. Ordering the VPN before the node or a
    // mount instead could form a cycle with the VPN's own dependencies. The shutdown unit cannot be part of a cycle,
    // because nothing starts after it.
    for vpn in VPNS.split(' ') {
        add(directory, &format!("{vpn}.service"), &format!("[Unit]\nBefore={SHUTDOWN_UNIT}\n"))?;
    }

    for line in fstab::lines() {
        add(directory, &manager::mount_unit(&line.target)?, &drop_in_of_mount(&line))?;
    }
    if let Some(data) = settings::path_of_package("data") {
        add(directory, NODE_UNIT, &format!("[Unit]\nRequiresMountsFor={}\n", quoted("", &data)))?;
    }
    let points = fstab::lines().into_iter().map(|line| line.target).chain(settings::path_of_package("mount"));
    let points = Vec::from_iter(points);
    for point in &points {
        for indexer in INDEXERS {
            // With the prefix `-`, a missing path is no error.
            add(directory, indexer, &format!("[Service]\nInaccessiblePaths={}\n", quoted("-", point)))?;
        }
    }
    for (service, point) in conditions::services_testing(&points) {
        let waiter = manager::await_unit(point)?;
        // A file of its own, because the drop-in of an instance would hide that of its template.
        add_to(directory, &service, "keelfs-conditions.conf", &format!("[Unit]\nWants={waiter}\nAfter={waiter}\n"))?;
    }

    let mut users = containers::units();
    if containers::are_chosen() {
        users.extend(quadlets::services_using(&points));
    }
    for unit in users {
        add(directory, &unit, &drop_in_of_user()?)?;
    }
    Ok(())
}

/// In a unit file, a literal `%` is written twice.
fn quoted(prefix: &str, path: &Path) -> String {
    format!("{:?}", format!("{prefix}{}", path.display()).replace('%', "%%"))
}

fn add(directory: &Path, unit: &str, text: &str) -> ExitResult {
    add_to(directory, unit, "keelfs.conf", text)
}

fn add_to(directory: &Path, unit: &str, file_name: &str, text: &str) -> ExitResult {
    let drop_ins = directory.join(format!("{unit}.d"));
    let what = || format!("cannot write to {}", drop_ins.display());
    fs::create_dir_all(&drop_ins).context(what)?;
    // A unit may get several additions.
    let mut file = File::options().append(true).create(true).open(drop_ins.join(file_name)).context(what)?;
    file.write_all(text.as_bytes()).context(what)
}

/// The drop-in for a unit that uses the mount. It only orders that unit after the node and the mounts, which the boot
/// starts anyway. A dependency would do harm. With Requires=, each restart of the node would restart all containers.
/// With Wants=, a start of Docker would also start the node, even one that has left its cluster.
fn drop_in_of_user() -> ExitResult<String> {
    let mut text = format!("[Unit]\nAfter={NODE_UNIT}\n");
    for line in fstab::lines() {
        text += &format!("After={}\n", manager::mount_unit(&line.target)?);
    }
    Ok(text)
}

fn drop_in_of_mount(line: &FstabLine) -> String {
    let mut text = "[Unit]\nWants=keelfs-remount.service\nBefore=keelfs-shutdown.service\n".to_owned();
    let options = line.options.replace('%', "%%");
    let has_chosen_wait = WAIT_OPTIONS.iter().any(|option| line.has(option));
    if line.is_bind() {
        // A bind mount should start after the node, because its source may be in the node's mount. But that order is
        // possible only if the line has `_netdev` or `nofail`. Without them, systemd orders the bind mount before
        // local-fs.target, and the node starts after that target, so the orders would form a cycle. The drop-in adds
        // `_netdev`, so that a line with only `nofail` is a network mount too.
        if line.has("_netdev") || line.has("nofail") {
            text += &format!("After=keelfs.service\n[Mount]\nOptions={options},_netdev\n");
        }
    } else if line.has("_netdev") && line.has("nofail") && !has_chosen_wait {
        // This is a line as `keelfs setup` writes it for a client. Wait long for the cluster: if the mount unit fails,
        // systemd never starts the services that need it. With `fg`, the unit counts as starting until the mount works.
        // The wait does not delay the rest of the boot, because of `nofail`.
        text += &format!("[Mount]\nOptions={options},fg,retry={BOOT_WAIT}\nTimeoutSec={BOOT_WAIT}\n");
    }
    text
}
