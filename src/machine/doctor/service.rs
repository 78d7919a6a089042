//! Compares the node that the package's settings ask for with what systemd runs.

use super::finding::{Check, Finding};
use crate::error::{Exit, ExitResult};
use crate::host::{manager, workloads};
use crate::process::children::{Daemon, Service};
use crate::settings::Settings;
use crate::settings::local::{Local, NODES};
use crate::settings::{SETTINGS, remedy};
use keelfs_monitor::health::TO_RESTART_IN_TURN;
use keelfs_net::{Keys, Role};
use keelfs_node::DataDirectory;
use rustix::time::{ClockId, clock_gettime};
use std::path::Path;
use std::time::Duration;

const CHECK: Check = Check::Service;
const RESTART: &str =
    "run `systemctl restart keelfs`, unless `keelfs status` shows that another node is down, full or behind";

/// `None`: the package's service is not meant to run the node of `local`.
pub fn check(local: &Local) -> Option<Finding> {
    if local.needs_root() {
        return Some(CHECK.bad("this user cannot check the node and its certificate", "run `sudo keelfs doctor`"));
    }
    let settings = local.settings_of_service()?;
    let data = &settings.data;
    if !DataDirectory::exists(data) {
        return without_data(settings);
    }
    Some(match DataDirectory::open(data) {
        Err(why) => CHECK.bad(why.message, remedy::of_package(data)),
        Ok(directory) if directory.removed => CHECK.good("the node has left its cluster"),
        Ok(_) if manager::has_node_unit() => check_unit(data).unwrap_or_else(|why| CHECK.skipped(why.message)),
        Ok(_) if Daemon::find(&Service::AnyNode).is_some() => CHECK.good("the node runs"),
        Ok(_) => CHECK.bad("the node does not run", format!("run `keelfs serve --config {SETTINGS}`")),
    })
}

/// `None`: the machine is a client, which needs no data directory, or its certificate cannot be loaded.
fn without_data(settings: &Settings) -> Option<Finding> {
    // `keelfs setup` gives a certificate to nodes and clients alike, so a machine without one has not been set up.
    let Some(keys) = settings.tls.as_deref().filter(|keys| keys.exists()) else {
        let found = "this machine is not set up. To join a cluster, also after a reinstallation, run \
                     `keelfs setup --invitation -`";
        return Some(CHECK.skipped(found));
    };
    if Path::new(NODES).exists() {
        return None;
    }
    let role = Keys::load(keys).ok()?.role();
    if role == Role::Client {
        return None;
    }
    let found = format!("this machine has a node certificate, but {} contains no node", settings.data.display());
    let advice = format!(
        "mount its disk. If the data is lost, {}. If the machine has left its cluster, move {} away",
        remedy::WITH_INVITATION,
        keys.display()
    );
    Some(CHECK.bad(found, advice))
}

fn check_unit(data: &Path) -> ExitResult<Finding> {
    let at_boot = manager::node_property("UnitFileState")?;
    let enable = manager::enabling_command("keelfs", &at_boot);
    if at_boot.starts_with("masked") {
        return Ok(CHECK.bad("the service is masked", format!("run `{enable}`")));
    }
    let Some(pid) = manager::node_process()? else { return check_stopped_unit(data, &enable) };
    Ok(if manager::node_property("ActiveState")? == "activating" {
        CHECK.bad(format!("the node is not ready: {}", manager::node_property("StatusText")?), "see `keelfs status`")
    } else if at_boot != "enabled" {
        CHECK.bad("the node runs, but will not start at the next boot", "run `systemctl enable keelfs`")
    } else if Daemon::open(pid, &Service::AnyNode).is_some_and(|node| node.is_outdated()) {
        CHECK.bad("the node runs another program than the installed one", TO_RESTART_IN_TURN)
    } else if are_settings_newer(&manager::node_property("ExecMainStartTimestampMonotonic")?) {
        CHECK.bad(format!("{SETTINGS} has changed since the node has started"), RESTART)
    } else {
        CHECK.good("the node runs, and starts at each boot")
    })
}

fn check_stopped_unit(data: &Path, enable: &str) -> ExitResult<Finding> {
    // Somebody may have started the node by hand. That process must end before the service can use the data directory.
    let nodes = Daemon::all(&Service::AnyNode);
    if let Some(Daemon { pid, .. }) = nodes.into_iter().find(|node| has_file_open_in(node, data)) {
        let advice = format!("run `kill {pid} && tail --pid {pid} -f /dev/null && {enable}`");
        return Ok(CHECK.bad(format!("the node runs outside its service, as process {pid}"), advice));
    }
    // If the node has exited because its data is damaged, starting it again would not help.
    let exit = manager::node_property("ExecMainStatus")?;
    let is_damaged = exit.parse() == Ok(Exit::Damaged as i32);
    let advice = if is_damaged { remedy::of_package(data) } else { format!("run `{enable}`") };
    Ok(CHECK.bad("the node does not run; `journalctl -u keelfs` gives the reason", advice))
}

/// A machine may also run the nodes of another cluster.
fn has_file_open_in(node: &Daemon, data: &Path) -> bool {
    let Ok(data) = data.canonicalize() else { return false };
    workloads::files_of(node.pid).iter().any(|file| file.link.read_link().is_ok_and(|path| path.starts_with(&data)))
}

/// systemd gives the node's start in microseconds of the monotonic clock. A file's time is from the wall clock instead,
/// so this compares how long ago both events were.
fn are_settings_newer(started_microseconds: &str) -> bool {
    let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
    // An unknown start gives the result `false`.
    let started = started_microseconds.parse().map_or(now, Duration::from_micros);
    let node_age = now.saturating_sub(started);
    let changed = std::fs::metadata(SETTINGS).and_then(|file| file.modified());
    changed.is_ok_and(|time| time.elapsed().is_ok_and(|settings_age| settings_age < node_age))
}
