//! Mounts the lines of `/etc/fstab` again after the process of their mount was killed.
//!
//! systemd still sees the dead mount in the kernel's table, and so does not mount the line again. A node replaces its
//! own dead mount, but not even a bind mount of a directory in that mount. So `keelfs-remount.service` runs [`watch`],
//! which repairs all lines.

use crate::error::ExitResult;
use crate::host::fstab::{self, FstabLine};
use crate::host::manager;
use crate::mount::overlap::is_announced;
use crate::mount::points::{self, Found, Unmount};
use crate::mount::probe::{self, Health};
use keelfs_fuse::table::mounted_at;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// This cannot be much shorter: systemd starts a unit at most five times in ten seconds.
const INTERVAL: Duration = Duration::from_secs(3);

pub fn watch() -> ExitResult {
    let mut awaiting_mount = BTreeSet::new();
    let mut closed_binds = BTreeSet::new();
    loop {
        for line in fstab::lines() {
            // The process of an ordinary mount closes its own directory, but a bind mount has no process.
            let is_mounted_bind = line.is_bind() && points::found(&line.target) == Found::Ours;
            if is_mounted_bind && !closed_binds.contains(&line.target) {
                closed_binds.insert(line.target.clone());
                close_directory(&line.target);
            }
            if let Err(why) = repair(&line, &mut awaiting_mount) {
                tracing::warn!("cannot mount {} again: {why}", line.target.display());
            }
        }
        std::thread::sleep(INTERVAL);
    }
}

/// `awaiting_mount` has the mount points that this function has unmounted. Only these are mounted again, so that a
/// mount that a user has unmounted stays unmounted.
fn repair(line: &FstabLine, awaiting_mount: &mut BTreeSet<PathBuf>) -> ExitResult {
    let target = &line.target;
    // A dead bind mount stays in place until its source works again.
    if is_dead(target) && has_source(line) {
        tracing::warn!("the process of the mount at {} was killed: mounting again", target.display());
        // The unmount uncovers the local directory.
        close_directory(target);
        points::detach(target, Unmount::Lazy)?;
        awaiting_mount.insert(target.clone());
    }
    if points::found(target) != Found::Nothing {
        awaiting_mount.remove(target);
    }
    // The unmount may date from an earlier call, and the source may have failed since.
    if awaiting_mount.contains(target) && has_source(line) {
        manager::begin_mount(target)?;
    }
    Ok(())
}

fn close_directory(target: &Path) {
    match points::underneath(target) {
        Ok(point) => point.close(),
        Err(why) => tracing::warn!("{why}"),
    }
}

/// An announced mount is not probed. A probe at every check would count as a use: an idle mount would never give up its
/// lease, and the changes of other clients would keep waiting for that mount.
fn is_dead(target: &Path) -> bool {
    let suspect = mounted_at(target).filter(|mount| mount.is_ours() && !is_announced(mount));
    suspect.is_some_and(|mount| probe::health_on(target, mount.device_numbers()) == Health::Dead)
}

fn has_source(line: &FstabLine) -> bool {
    !line.is_bind() || probe::works(&line.source)
}
