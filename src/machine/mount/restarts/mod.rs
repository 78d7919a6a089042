//! Keeps the containers and listed services that use a mount running, and restarts those that still use a dead mount.
//!
//! For example, the process of a mount is killed, and the node mounts again. A database container still has the dead
//! mount as its volume, and its engine sees no reason to restart it. The new mount finds that container, kills it, and
//! starts it again. The same happens to a container that the mount has fenced. Fencing is what makes a loss safe; this
//! module only gets the programs working again.
//!
//! Each such container or service is a *subject*. A thread of the mount's process runs *the loop*, which repeats a
//! *check* of four steps:
//!
//! 1. `discovery` finds the subjects, and their present states.
//! 2. `rules` decides on an action for each, from its state and its *history*: what earlier checks have seen and done.
//! 3. `problems` reports the subjects that do not work, and `actions` has `subject` end or start them.
//! 4. `history_file` saves the histories for the next mount.
//!
//! Invariants:
//!
//! * An action is never assumed to have succeeded: `keelfs status` names a subject until a later check has found that
//!   the subject works.
//! * The loop ends a subject only when the subject could start again. For that, a majority must answer, and the bind
//!   mounts must be *back*: those that `/etc/fstab` makes from directories of the mount must show the new mount. After
//!   30 s, the loop no longer waits for them.
//! * The loop ignores dead mounts at other paths, and leaves them to the next mount at that path. That mount may have
//!   other options than this one, or no majority yet.

mod actions;
mod check;
mod discovery;
mod history_file;
mod memory;
mod problems;
mod rules;
mod subject;
mod watched;

pub use watched::Findings;

use super::points;
use crate::host::{containers, workloads};
use keelfs_fuse::Fences;
use keelfs_fuse::table::{MountEntry, mounted_at};
use keelfs_proxy::Proxy;
use memory::Restarts;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use watched::WatchedMount;

/// The time between two checks while something changes, and otherwise.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Starts the loop, which ends when the caller drops the returned findings.
///
/// Without the option `restart`, the loop stops and kills nothing, but still reports subjects, and starts those that
/// have failed for lack of the mount.
///
/// If the mount was made in another mount namespace, as by `mount -N`, `path` means another place for this process, and
/// the loop does not run.
pub fn spawn(
    path: &Path,
    proxy: &Proxy,
    fences: Fences,
    restart: bool,
    is_in_our_namespace: bool,
) -> Arc<Mutex<Findings>> {
    let findings = Arc::default();
    let device = mounted_at(path).as_ref().and_then(MountEntry::device_numbers).filter(|_| is_in_our_namespace);
    let is_root = rustix::process::geteuid().is_root();
    let obstacles = [
        (!is_root, "only root can restart containers and services"),
        (!workloads::has_cgroups(), "cgroup v2 is not mounted"),
        (device.is_none(), "the mount is not in the namespace of its process"),
    ];
    if restart && let Some((_, why)) = obstacles.iter().find(|(exists, _)| *exists) {
        tracing::warn!("the option restart has no effect at {}: {why}", path.display());
    }

    // Without cgroup v2, the loop still runs, but finds no workloads.
    if is_root && let Some(device) = device {
        let runtime = Handle::current();
        let findings = Arc::downgrade(&findings);
        let mount =
            WatchedMount { path: path.into(), device, restart, proxy: proxy.clone(), runtime, fences, findings };
        std::thread::spawn(move || watch(&mount));
    }
    findings
}

fn watch(mount: &WatchedMount) {
    let is_wanted = mount.restart || (containers::are_chosen() && points::is_permanent(&mount.path));
    if !is_wanted {
        return;
    }

    let mut restarts = Restarts::new(mount);
    let mut checked = Instant::now();
    let mut cgroups = None;
    while mount.findings.strong_count() > 0 {
        let former_cgroups = std::mem::replace(&mut cgroups, workloads::cgroup_count());
        let is_due = cgroups != former_cgroups || checked.elapsed() >= INTERVAL_MAX;
        if is_due || restarts.is_busy() || !mount.fenced().is_empty() {
            restarts.check();
            checked = Instant::now();
        }
        std::thread::sleep(INTERVAL_MIN);
    }
}
