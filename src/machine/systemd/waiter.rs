//! The command of `keelfs-await@.service`: waits until a mount exists and has a majority. The module `conditions` finds
//! the services that are ordered after such a *waiter*.
//!
//! A waiter has no order of its own, so a boot starts it long before the mount. It therefore also waits for a missing
//! mount, unless nothing is going to mount it.
//!
//! Decision: a waiter is not ordered after the node. If its service is ordered before the node or the network, that
//! would form a cycle, and systemd breaks a cycle by leaving out any one of its units, possibly the node.

use crate::error::ExitResult;
use crate::host::manager::{self, NODE_UNIT};
use crate::host::units;
use crate::mount::points::{self, Found};
use crate::settings;
use rustix::io::Errno;
use std::path::Path;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The errors of a mount whose process was killed, and those of a `soft` mount without a majority.
const PASSING_ERRORS: [Errno; 4] = [Errno::NOTCONN, Errno::CONNABORTED, Errno::TIMEDOUT, Errno::ROFS];

/// `waiter` is the name of this process's unit.
pub fn wait(waiter: &str) -> ExitResult {
    let point = manager::point_of_await_unit(waiter)?;
    if answers(&point) || !is_worth_waiting(waiter, &point) {
        return Ok(());
    }
    while !answers(&point) {
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Blocks while a `hard` mount has no majority.
fn answers(point: &Path) -> bool {
    // The mount point itself answers in an outage, but the lookup of a name waits. The name is this process's own,
    // because a second lookup of one name waits in the kernel, where it cannot be killed.
    let name = point.join(format!(".keelfs-await-{}", std::process::id()));
    let was_mounted = is_mounted(point);
    let has_failed = rustix::fs::lstat(&name).is_err_and(|errno| PASSING_ERRORS.contains(&errno));
    // Unless the mount was there all the time, the local directory may have answered.
    was_mounted && !has_failed && is_mounted(point)
}

fn is_mounted(point: &Path) -> bool {
    points::absolute(point).is_ok_and(|path| points::found(&path) == Found::Ours)
}

fn is_worth_waiting(waiter: &str, point: &Path) -> bool {
    loop {
        match will_be_mounted(waiter, point) {
            Ok(is_expected) => return is_expected,
            // systemd does not answer while one of its own calls waits in a mount.
            Err(why) => tracing::warn!("{why}"),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A unit that has failed counts too: its owner is expected to repair it.
fn will_be_mounted(waiter: &str, point: &Path) -> ExitResult<bool> {
    let mut providers = vec![manager::mount_unit(point)?];
    if settings::path_of_package("mount").is_some_and(|of_node| of_node == point) {
        providers.push(NODE_UNIT.into());
    }
    let later = units::with_all_later_units(waiter)?;
    if let Some(provider) = later.iter().find(|unit| providers.contains(&unit.name)) {
        tracing::warn!("cannot wait for {}, because {} is ordered after {waiter}", point.display(), provider.name);
        return Ok(false);
    }
    Ok(is_mounted(point) || units::show(&providers)?.iter().any(|unit| !unit.is_stopped()))
}
