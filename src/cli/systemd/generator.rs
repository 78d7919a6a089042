//! Adds to the units that systemd makes of `/etc/fstab`: see systemd.generator(7).

use super::fstab::{self, Line};
use super::manager;
use crate::cli::error::{CliResult, Context};
use std::fs;
use std::path::Path;

/// With one of these options, the administrator has chosen how long a mount waits.
const WAIT_OPTIONS: [&str; 5] = ["bg", "fg", "retry", "x-systemd.mount-timeout", "x-systemd.automount"];
/// How long a mount waits for its cluster at boot: as long as in the background.
const BOOT_WAIT: &str = "10000min";

pub fn generate(directory: &Path) -> CliResult {
    for line in fstab::lines() {
        let drop_ins = directory.join(format!("{}.d", manager::mount_unit(&line.target)?));
        let what = || format!("cannot write to {}", drop_ins.display());
        fs::create_dir_all(&drop_ins).context(what)?;
        fs::write(drop_ins.join("keelfs.conf"), drop_in(&line)).context(what)?;
    }
    Ok(())
}

fn drop_in(line: &Line) -> String {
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
