//! Compares the mounts that the settings and `/etc/fstab` ask for with those that exist.
//!
//! A mount keeps the program and the options of its start. For example, after `hard` is added to a line of
//! `/etc/fstab`, the running mount still lacks it, and the finding advises `keelfs remount`. A mount may also be
//! missing, dead or silent. In this file, `servers` are the processes that serve mounts on this machine.

use super::finding::{Check, Finding};
use super::volumes;
use crate::fuse::{self, MountOptions, table};
use crate::machine::console::shell_word;
use crate::machine::error::ExitResult;
use crate::machine::host::export::{Export, TLS_OPTION};
use crate::machine::host::fstab::{self, FSTAB};
use crate::machine::host::{containers, manager, units};
use crate::machine::mount::options::mount_options;
use crate::machine::mount::overlap::is_served_by;
use crate::machine::mount::points::{self, Found};
use crate::machine::mount::probe::{self, Health};
use crate::machine::process::children::{Daemon, Service};
use crate::machine::settings::local::{Local, NODES};
use crate::net::Keys;
use crate::node::DataDirectory;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const CHECK: Check = Check::Mounts;

/// A mount as the node's settings or `/etc/fstab` ask for it.
struct WantedMount {
    /// The file that asks for the mount.
    file: String,
    /// The directory of the tree that the mount should show. `None`: there is nothing to compare, as for the node's
    /// mount.
    directory: Option<String>,
    /// The mount options, separated by commas.
    options: String,
    /// The shell command that makes the mount.
    command: String,
    /// The node makes this mount.
    is_of_node: bool,
    /// Whether `keelfs remount` replaces the mount.
    can_remount: bool,
}

/// Checks each mount that exists or should exist.
pub fn check(local: &Local) -> Vec<Finding> {
    let existing = table::mounts().into_iter().filter(|mount| mount.is_ours());
    let mut mounts: BTreeMap<PathBuf, Option<WantedMount>> = existing.map(|mount| (mount.path, None)).collect();
    for (path, wanted) in of_fstab().into_iter().chain(of_node(local)) {
        mounts.insert(points::absolute(&path).unwrap_or(path), Some(wanted));
    }
    let servers = Daemon::all(&Service::AnyMount);

    // Check all mounts at the same time, because each may take some seconds.
    let mut findings: Vec<Finding> = std::thread::scope(|scope| {
        let threads: Vec<_> =
            mounts.iter().map(|(path, wanted)| scope.spawn(|| check_mount(path, wanted.as_ref(), &servers))).collect();
        let failed = |_| CHECK.skipped("the check of a mount has failed");
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(failed)).collect()
    });
    findings.extend(check_detached(&servers));

    let wants_mount = local.settings_of_package().is_some_and(|settings| settings.mount.is_some());
    let is_client_with_mount = wants_mount && Path::new(NODES).exists();
    if is_client_with_mount && fstab::lines().iter().all(fstab::FstabLine::is_bind) {
        findings.push(CHECK.bad(format!("this client has no line in {FSTAB}"), "run `keelfs setup`"));
    }
    if findings.is_empty() { vec![CHECK.good("none on this machine")] } else { findings }
}

/// The mount that the node's settings ask for. `None` also if the node does not exist, or has left its cluster.
fn of_node(local: &Local) -> Option<(PathBuf, WantedMount)> {
    let (file, settings) = local.settings_of_node()?;
    let directory = DataDirectory::open(&settings.data).ok()?;
    if directory.removed {
        return None;
    }
    let has_unit = local.settings_of_package().is_some() && manager::has_node_unit();
    let command = if has_unit { "systemctl restart keelfs".into() } else { local.start_command() };
    let wanted = WantedMount {
        file: file.display().to_string(),
        directory: None,
        options: settings.options.join(","),
        command,
        is_of_node: true,
        can_remount: has_unit,
    };
    Some((settings.mount.clone()?, wanted))
}

/// Whether the mounts of `keelfs setup` are prepared for containers.
pub fn check_containers(local: &Local) -> Vec<Finding> {
    let node_mount = local.settings_of_package().and_then(|_| of_node(local)).map(|(path, own)| (path, own.options));
    let client_mounts = fstab::lines_of_client().into_iter().map(|line| (line.target, line.options));
    // The options of each mount, by mount point.
    let mounts: BTreeMap<PathBuf, String> = node_mount.into_iter().chain(client_mounts).collect();
    if containers::are_chosen() {
        return check_container_options(mounts).into_iter().chain(check_listed_units()).collect();
    }

    // The machine is not prepared for containers. That is a problem only if a container uses a mount.
    let Some(hint) = containers::hint().filter(|_| !mounts.is_empty()) else { return Vec::new() };
    let points: Vec<_> = mounts.into_keys().chain(fstab::lines().into_iter().map(|line| line.target)).collect();
    let Some(user) = volumes::container_using(&points) else { return vec![CHECK.good(hint)] };
    vec![CHECK.bad(
        format!("{user} uses the mount, and may stay down after a boot: this machine is not prepared for containers"),
        format!("run `{}`, which also turns on write-behind (docs/containers.md)", containers::PREPARING_COMMAND),
    )]
}

/// Hosts that an earlier release has prepared for containers lack `hard` and `restart`.
fn check_container_options(mounts: BTreeMap<PathBuf, String>) -> Option<Finding> {
    let mut lacking = mounts.into_iter().map(|(path, options)| (path, containers::missing_outage_options(&options)));
    let (path, missing) = lacking.find(|(_, missing)| !missing.is_empty())?;
    Some(CHECK.bad(
        format!(
            "{} lacks {}, so containers may keep running with errors after an outage",
            shell_word(&path),
            missing.join(" and ")
        ),
        format!("run `{}`, or choose the options soft and norestart", containers::PREPARING_COMMAND),
    ))
}

/// Checks that systemd knows each unit that the user has added to the list of the mount's users.
fn check_listed_units() -> Option<Finding> {
    let mut unknown = containers::added_units();
    // systemd shows only the instances of a template, so `name@.service` is looked up as `name@any.service`.
    unknown.retain(|name| units::show(&[name.replace("@.", "@any.")]).is_ok_and(|found| found.is_empty()));
    if unknown.is_empty() {
        return None;
    }
    Some(CHECK.bad(
        format!("{} lists {}, which systemd cannot load", containers::LIST, unknown.join(", ")),
        "correct or delete the name, and run `systemctl daemon-reload`",
    ))
}

/// The mounts that `/etc/fstab` asks for. A mount on demand counts only while it is mounted.
fn of_fstab() -> Vec<(PathBuf, WantedMount)> {
    let mut all = Vec::new();
    for line in fstab::lines() {
        let is_on_demand = line.has("noauto") || line.has("x-systemd.automount");
        if is_on_demand && points::found(&line.target) != Found::Ours {
            continue;
        }
        let mount = if manager::has_systemd() { "systemctl daemon-reload && systemctl restart" } else { "mount" };
        let command = format!("{mount} {}", shell_word(&line.target));
        let directory = line.export().ok().map(|export| export.path);
        let wanted = WantedMount {
            file: FSTAB.into(),
            directory,
            options: line.options,
            command,
            is_of_node: false,
            can_remount: manager::has_systemd(),
        };
        all.push((line.target, wanted));
    }
    all
}

/// Checks one mount. `wanted` is `None` if no file asks for it.
fn check_mount(path: &Path, wanted: Option<&WantedMount>, servers: &[Daemon]) -> Finding {
    let shown = shell_word(path);
    if let Some(WantedMount { file, options, command, .. }) = wanted {
        if let Err(why) = check_options(options) {
            return CHECK.bad(format!("the next mount of {shown} will fail: {why}"), format!("correct {file}"));
        }
        if points::found(path) != Found::Ours {
            return CHECK.bad(format!("{file} asks for {shown}, which is not mounted"), format!("run `{command}`"));
        }
    }

    // The advice for mounting again: `remount` does it by hand, and `renew` prefers `keelfs remount`.
    let remount = match wanted {
        Some(wanted) => format!("end the programs that use it, and run `keelfs umount {shown} && {}`", wanted.command),
        None => format!("run `keelfs umount {shown}`, and mount it again"),
    };
    let renew = if wanted.is_some_and(|wanted| wanted.can_remount) { "run `keelfs remount`" } else { &remount };
    let processes: Vec<_> = servers.iter().filter(|server| server.mount_point().as_deref() == Some(path)).collect();
    match probe::health(path) {
        Health::Responds => match difference(&processes, path, wanted) {
            Some(difference) => CHECK.bad(format!("{shown} {difference}"), renew),
            None if processes.into_iter().any(Daemon::is_outdated) => CHECK.bad(
                format!("programs still use a former mount of {shown}, which runs another release"),
                "restart the containers and other programs that kept running while it was unmounted",
            ),
            None => CHECK.good(format!("{shown} responds")),
        },
        Health::Dead => CHECK.bad(format!("the process that served {shown} has ended"), remount),
        Health::Failed => CHECK.bad(format!("every call on {shown} fails"), format!("its log says why; {remount}")),
        Health::Deleted => CHECK.bad(
            format!("the source of the mount at {shown} was deleted"),
            format!("restore the source if it is missing. If this finding stays, {renew}"),
        ),
        Health::Unreachable => CHECK.skipped(format!("this user cannot access {shown}")),
        Health::Silent => CHECK.bad(format!("{shown} does not respond"), remedy_for_silence(path, wanted, servers)),
    }
}

/// The advice for a mount that does not respond. It ends the mount's process, because after a lazy unmount alone, the
/// programs would go on waiting in the detached mount.
fn remedy_for_silence(path: &Path, wanted: Option<&WantedMount>, servers: &[Daemon]) -> String {
    let server =
        table::mounted_at(path).and_then(|mount| servers.iter().find(|server| is_served_by(&mount, server.pid)));
    let end_it = match server {
        Some(server) if server.is_stopped() => return remedy_for_stop(server),
        Some(server) => format!("run `kill -KILL {}`", server.pid),
        None => "find it with `pgrep -a keelfs`, and end it with SIGKILL".into(),
    };
    let afterwards = match wanted {
        Some(wanted) if wanted.is_of_node => "The node then mounts again".into(),
        _ => format!("Then run `keelfs umount --lazy {}`, and mount it again", shell_word(path)),
    };
    format!(
        "programs there wait: see `keelfs status`, and the log of the mount. If it still waits a minute after the \
         cluster works again, its process hangs: {end_it}. The waiting programs then get errors, and changes that \
         write-behind has not sent are lost. {afterwards}"
    )
}

fn remedy_for_stop(server: &Daemon) -> String {
    format!("its process is stopped, so programs there wait: run `kill -CONT {}`", server.pid)
}

/// Finds stopped processes whose mounts are detached. After a lazy unmount, no path leads to a mount, but programs may
/// still wait in it.
fn check_detached(servers: &[Daemon]) -> Vec<Finding> {
    let mounts = table::mounts();
    let mut findings = Vec::new();
    for server in servers.iter().filter(|server| server.is_stopped()) {
        if !mounts.iter().any(|mount| mount.is_ours() && is_served_by(mount, server.pid)) {
            let found = format!("the mount of process {} does not respond", server.pid);
            findings.push(CHECK.bad(found, remedy_for_stop(server)));
        }
    }
    findings
}

/// Fails if a mount with these options would fail.
fn check_options(options: &str) -> ExitResult {
    let mut others = Vec::new();
    for option in fuse::split(options) {
        match option.strip_prefix(TLS_OPTION) {
            None if option == "bind" || option == "rbind" => return Ok(()),
            None => others.push(option),
            // Root makes these mounts, and other users cannot read root's private key.
            Some(keys) if rustix::process::geteuid().is_root() => drop(Keys::load(Path::new(keys))?),
            Some(_) => {}
        }
    }
    mount_options(&others).map(drop)
}

/// Describes how the mount at `path` differs from a new one. `processes` are those that serve this path. A mount keeps
/// its program and its options through upgrades and restarts of the node.
fn difference(processes: &[&Daemon], path: &Path, wanted: Option<&WantedMount>) -> Option<String> {
    let mut last_difference = None;
    for process in processes {
        match difference_of(process, path, wanted) {
            // After a lazy unmount, a former process may still run. So one process that fits is enough.
            None => return None,
            found => last_difference = found,
        }
    }
    last_difference
}

/// How one process differs from what is wanted. `None`: it does not differ, or that cannot be determined.
fn difference_of(process: &Daemon, path: &Path, wanted: Option<&WantedMount>) -> Option<String> {
    if process.is_outdated() {
        return Some("is served by another release than the installed one".into());
    }
    let WantedMount { file, directory, options, is_of_node, .. } = wanted?;

    // In the arguments of the process, the nodes and the directory come right after this flag.
    let export: Export = process.option("--own-session")?.to_str()?.parse().ok()?;
    if let Some(directory) = directory.as_ref().filter(|directory| **directory != export.path) {
        return Some(format!("shows {}, but {file} asks for {directory}", export.path));
    }

    // A client's mount may be read-only because of its certificate. A node's certificate is never the reason.
    let is_node_mount_read_only = *is_of_node && table::mounted_at(path)?.has("ro");
    if is_node_mount_read_only && !effect(options)?.read_only {
        return Some(format!("is read-only, but {file} does not ask for that"));
    }

    let running = process.option("-o").unwrap_or_default();
    let differs = effect(&running.to_string_lossy())? != effect(options)?;
    differs.then(|| format!("has the options {running:?}, but {file} asks for {options:?}"))
}

/// What these options mean for a running mount, without what mount(8) and systemd add by themselves.
fn effect(options: &str) -> Option<MountOptions> {
    let defaults = mount_options(&[]).ok()?;
    let mut parsed = defaults.clone();
    parsed.take_known(&fuse::split(options)).ok()?;
    // These options are not compared, so they get their defaults.
    let MountOptions { retry, execute, labels, without_effect, .. } = defaults;
    Some(MountOptions { retry, execute, labels, without_effect, ..parsed })
}
