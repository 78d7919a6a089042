//! Mounts the lines of `/etc/fstab` again after the process of their mount was killed.
//!
//! A killed process leaves a *dead* mount in the kernel's table. systemd sees that entry, and so does not mount the
//! line again. A node replaces its own dead mount. But it does not repair the lines of fstab, not even a bind mount of
//! a directory in the node's mount. So `keelfs-remount.service` runs [`watch`], which repairs all lines.
//!
//! While nothing is mounted at a mount point, programs must not write to the local directory at that path. To prevent
//! that, keelfs *closes* the directory: it makes the directory inaccessible, which lasts beyond the next boot.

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

/// The time between two checks. It cannot be much shorter: systemd starts a unit at most five times in ten seconds.
const INTERVAL: Duration = Duration::from_secs(3);

/// Checks all lines of fstab again and again, until the process is ended.
pub fn watch() -> ExitResult {
    let mut awaiting_mount = BTreeSet::new();
    let mut closed_binds = BTreeSet::new();
    loop {
        for line in fstab::lines() {
            // The process of an ordinary mount closes its own directory. A bind mount has no process, so its directory
            // is closed here, when the bind mount is first seen.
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

/// Unmounts the mount of this line if it is dead, and has systemd mount it again.
///
/// `awaiting_mount` has the mount points that this function has unmounted, and where no new mount has appeared yet.
/// Only these are mounted again, so that a mount that a user has unmounted stays unmounted.
fn repair(line: &FstabLine, awaiting_mount: &mut BTreeSet<PathBuf>) -> ExitResult {
    let target = &line.target;
    // A dead bind mount stays in place until its source works again.
    if is_dead(target) && has_source(line) {
        tracing::warn!("the process of the mount at {} was killed: mounting again", target.display());
        // The unmount uncovers the local directory, so make sure that the directory is closed.
        close_directory(target);
        points::detach(target, Unmount::Lazy)?;
        awaiting_mount.insert(target.clone());
    }
    // As soon as anything is mounted at the mount point again, the repair is complete.
    if points::found(target) != Found::Nothing {
        awaiting_mount.remove(target);
    }
    // The unmount may date from an earlier call, and the source may have failed since. So check the source again.
    if awaiting_mount.contains(target) && has_source(line) {
        manager::begin_mount(target)?;
    }
    Ok(())
}

/// Makes the local directory under this mount point inaccessible. A directory that is closed already stays so.
fn close_directory(target: &Path) {
    match points::underneath(target) {
        Ok(point) => point.close(),
        Err(why) => tracing::warn!("{why}"),
    }
}

/// Whether the keelfs mount at `target` is dead.
///
/// A probe, which is a system call on the mount, can tell. But a probe at every check would count as a use: an idle
/// mount would never give up its lease, and the changes of other clients would keep waiting for that mount. So a mount
/// is not probed if it is *announced*: its process holds a known socket open, and so is evidently alive.
fn is_dead(target: &Path) -> bool {
    let suspect = mounted_at(target).filter(|mount| mount.is_ours() && !is_announced(mount));
    suspect.is_some_and(|mount| probe::health_on(target, mount.device_numbers()) == Health::Dead)
}

/// Whether the line can be mounted now. A bind mount must wait for the new mount of its source.
fn has_source(line: &FstabLine) -> bool {
    !line.is_bind() || probe::works(&line.source)
}
