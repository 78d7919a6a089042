//! Mounts the lines of `/etc/fstab` again after the process of their mount was killed. systemd does not notice that,
//! because the dead mount stays in the kernel's table. A node starts its own mount again, but not the bind mounts.

use crate::fuse::table::mounted_at;
use crate::machine::error::ExitResult;
use crate::machine::host::fstab::{self, FstabLine};
use crate::machine::host::manager;
use crate::machine::mount::overlap::is_announced;
use crate::machine::mount::points::{self, Found, Unmount};
use crate::machine::mount::probe::{self, Health};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time between two checks. It cannot be much shorter: systemd starts a unit at most five times in ten seconds.
const INTERVAL: Duration = Duration::from_secs(3);

/// Checks all lines of fstab again and again, until the process is ended.
pub fn watch() -> ExitResult {
    let mut removed = BTreeSet::new();
    let mut closed = BTreeSet::new();
    loop {
        for line in fstab::lines() {
            // A bind mount may be missing after the next boot, and has no process that would close the directory under
            // it to programs (see `mount::guard`). So do that here, once.
            let is_mounted_bind = line.is_bind() && points::found(&line.target) == Found::Ours;
            if is_mounted_bind && !closed.contains(&line.target) {
                closed.insert(line.target.clone());
                close_directory(&line.target);
            }
            if let Err(why) = repair(&line, &mut removed) {
                tracing::warn!("cannot mount {} again: {why}", line.target.display());
            }
        }
        std::thread::sleep(INTERVAL);
    }
}

/// Unmounts the mount of this line if it is dead, and has systemd mount it again. `removed` has the dead mounts that
/// are not replaced yet. What a user has unmounted is not among them, and so stays unmounted.
fn repair(line: &FstabLine, removed: &mut BTreeSet<PathBuf>) -> ExitResult {
    let target = &line.target;
    if is_dead(target) && has_source(line) {
        tracing::warn!("the process of the mount at {} was killed: mounting again", target.display());
        close_directory(target);
        points::detach(target, Unmount::Lazy)?;
        removed.insert(target.clone());
    }
    if points::found(target) != Found::Nothing {
        removed.remove(target);
    }
    if removed.contains(target) && has_source(line) {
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

/// Whether the mount's process has ended. A mount whose process is known to run gets no request, because that would
/// keep its lease alive.
fn is_dead(target: &Path) -> bool {
    let suspect = mounted_at(target).filter(|mount| mount.is_ours() && !is_announced(mount));
    suspect.is_some_and(|mount| probe::health_on(target, mount.device_numbers()) == Health::Dead)
}

/// Whether the line can be mounted now. A bind mount must wait for the new mount of its source.
fn has_source(line: &FstabLine) -> bool {
    !line.is_bind() || probe::works(&line.source)
}
