//! At shutdown, ends the programs that still use a mount when the services have stopped: containers that outlive their
//! engine, as under k3s or Docker's live-restore, and the processes that a service with `KillMode=process` leaves
//! behind.
//!
//! systemd would send these programs the same signals, but only after all units have stopped. By then the mounts are
//! gone, and the programs could no longer save their data.

use crate::host::mount_table::MountTable;
use crate::host::mount_users::{self, MountUser};
use crate::host::units;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub fn end(limit: Duration) {
    let deadline = Instant::now() + limit;
    let all_users = users(&BTreeSet::new());
    let spared = running_services(&all_users);
    let mut survivors = users(&spared);
    for survivor in &survivors {
        send(survivor, Signal::TERM);
        // A paused process handles SIGTERM only after it continues.
        send(survivor, Signal::CONT);
    }
    while !survivors.is_empty() && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
        survivors = users(&spared);
    }
    for survivor in &survivors {
        tracing::warn!("{} (process {}) has not ended in time, and is killed", survivor.name, survivor.pid);
        send(survivor, Signal::KILL);
    }
}

fn users(spared_services: &BTreeSet<String>) -> Vec<MountUser> {
    let MountTable(mut mounts) = MountTable::own();
    mounts.retain(|mount| mount.is_ours());
    let mut users = mount_users::find(&mounts);
    users.retain(|user| user.pid != 1 && user.service().is_none_or(|service| !spared_services.contains(service)));
    users
}

/// A service that still runs is spared because the mounts may depend on it, as on a VPN. systemd stops it later in the
/// shutdown. If systemd does not answer, all services count as running.
fn running_services(users: &[MountUser]) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = users.iter().filter_map(MountUser::service).map(String::from).collect();
    match units::show(&Vec::from_iter(names.iter().cloned())) {
        Ok(units) => names.retain(|name| units.iter().any(|unit| unit.name == *name && unit.runs())),
        Err(why) => tracing::warn!("{why}"),
    }
    names
}

fn send(process: &MountUser, signal: Signal) {
    if let Some(pid) = Pid::from_raw(process.pid as i32) {
        // The process may have ended.
        let _ = kill_process(pid, signal);
    }
}
