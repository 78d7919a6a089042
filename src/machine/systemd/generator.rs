//! Adds to the units that systemd makes of `/etc/fstab`, to that of the node, and to those of container
//! engines and VPNs: see systemd.generator(7).

use super::quadlets;
use crate::machine::error::{Context, ExitResult};
use crate::machine::host::containers;
use crate::machine::host::fstab::{self, FstabLine};
use crate::machine::host::manager::{self, NODE_UNIT, SHUTDOWN_UNIT};
use crate::machine::settings;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

/// With one of these options, the administrator has chosen how long a mount waits.
const WAIT_OPTIONS: [&str; 5] = ["bg", "fg", "retry", "x-systemd.mount-timeout", "x-systemd.automount"];
/// How long a mount waits for its cluster at boot: as long as in the background.
const BOOT_WAIT: &str = "10000min";
/// The nodes may be reachable only through one of these. Most of them do not precede `network.target`, and so would stop
/// at the first moment of a shutdown. Each is a service, and need not be installed.
const VPNS: &str = "\
    awg-quick@ cjdns dnclient fastd fastd@ husarnet innernet@ ipsec nebula nebula@ netbird netbird@ netclient openvpn \
    openvpn@ openvpn-client@ openvpn-server@ snap.tailscale.tailscaled softether-vpnclient strongswan \
    strongswan-starter strongswan-swanctl tailscaled tinc tinc@ twingate vpncloud@ warp-svc wg-quick@ xl2tpd yggdrasil \
    zerotier-one";

pub fn generate(directory: &Path) -> ExitResult {
    // Nothing starts after that unit, so this order cannot close a cycle, as an order before the node or a mount could.
    for vpn in VPNS.split(' ') {
        add(directory, &format!("{vpn}.service"), &format!("[Unit]\nBefore={SHUTDOWN_UNIT}\n"))?;
    }
    for line in fstab::lines() {
        add(directory, &manager::mount_unit(&line.target)?, &drop_in(&line))?;
    }
    if let Some(data) = settings::path_of_package("data") {
        let path = data.to_string_lossy().replace('%', "%%");
        add(directory, NODE_UNIT, &format!("[Unit]\nRequiresMountsFor={path:?}\n"))?;
    }
    let mut users = containers::units();
    if containers::are_chosen() {
        let points = fstab::lines().into_iter().map(|line| line.target).chain(settings::path_of_package("mount"));
        users.extend(quadlets::services_using(&Vec::from_iter(points)));
    }
    for unit in users {
        add(directory, &unit, &drop_in_of_user()?)?;
    }
    Ok(())
}

fn add(directory: &Path, unit: &str, text: &str) -> ExitResult {
    let drop_ins = directory.join(format!("{unit}.d"));
    let what = || format!("cannot write to {}", drop_ins.display());
    fs::create_dir_all(&drop_ins).context(what)?;
    // A unit may get several additions.
    let mut file = File::options().append(true).create(true).open(drop_ins.join("keelfs.conf")).context(what)?;
    file.write_all(text.as_bytes()).context(what)
}

/// Only an order, because the boot starts these units anyway. With Requires=, each restart of the node would restart
/// all containers; with Wants=, an engine would start a node that has left its cluster.
fn drop_in_of_user() -> ExitResult<String> {
    let mut text = format!("[Unit]\nAfter={NODE_UNIT}\n");
    for line in fstab::lines() {
        text += &format!("After={}\n", manager::mount_unit(&line.target)?);
    }
    Ok(text)
}

fn drop_in(line: &FstabLine) -> String {
    let mut text = "[Unit]\nWants=keelfs-remount.service\nBefore=keelfs-shutdown.service\n".to_owned();
    let options = line.options.replace('%', "%%");
    if line.is_bind() {
        // Without one of the two options, the mount precedes local-fs.target, and so the network and the node.
        if line.has("_netdev") || line.has("nofail") {
            text += &format!("After=keelfs.service\n[Mount]\nOptions={options},_netdev\n");
        }
    } else if line.has("_netdev") && line.has("nofail") && !WAIT_OPTIONS.iter().any(|option| line.has(option)) {
        // If the unit fails, systemd never starts the services that need it. With `nofail`, nothing else waits for it.
        text += &format!("[Mount]\nOptions={options},fg,retry={BOOT_WAIT}\nTimeoutSec={BOOT_WAIT}\n");
    }
    text
}
