//! Compares the mounts that the settings and `/etc/fstab` ask for with those that exist.
//!
//! A mount keeps the program and the options of its start. In this file, `servers` are the processes that serve mounts
//! on this machine.

use super::finding::{Check, Finding};
use super::volumes;
use crate::console::shell_word;
use crate::error::ExitResult;
use crate::host::export::{Export, TLS_OPTION};
use crate::host::fstab::{self, FSTAB};
use crate::host::{containers, manager, units};
use crate::mount::next_boot;
use crate::mount::options::mount_options;
use crate::mount::overlap::is_served_by;
use crate::mount::points::{self, Found};
use crate::mount::probe::{self, Health};
use crate::process::children::{Daemon, Service};
use crate::settings::local::{Local, NODES};
use keelfs_fuse::{MountOptions, table};
use keelfs_net::Keys;
use keelfs_node::DataDirectory;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const CHECK: Check = Check::Mounts;

struct WantedMount {
    /// The file that asks for the mount.
    file: String,
    /// The directory of the tree. `None`: there is nothing to compare, as for the node's mount.
    directory: Option<String>,
    options: String,
    /// The shell command that makes the mount.
    command: String,
    is_of_node: bool,
    can_remount: bool,
}

pub fn check(local: &Local) -> Vec<Finding> {
    // `None`: the mount exists, but no file asks for it.
    let existing = table::mounts().into_iter().filter(|mount| mount.is_ours());
    let mut mounts: BTreeMap<PathBuf, Option<WantedMount>> = existing.map(|mount| (mount.path, None)).collect();
    for (path, wanted) in wanted_by_fstab().into_iter().chain(wanted_by_node(local)) {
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

    let wants_mount = local.settings_of_service().is_some_and(|settings| settings.mount.is_some());
    let is_client_with_mount = wants_mount && Path::new(NODES).exists();
    let has_mount_line = || fstab::lines().iter().any(|line| !line.is_bind());
    if is_client_with_mount && !has_mount_line() {
        findings.push(CHECK.bad(format!("this client has no line in {FSTAB}"), "run `keelfs setup`"));
    }
    if findings.is_empty() { vec![CHECK.good("none on this machine")] } else { findings }
}

pub async fn check_overlaps(local: &Local) -> Vec<Finding> {
    let overlaps = next_boot::overlaps(local).await;
    overlaps
        .into_iter()
        .map(|refusal| CHECK.bad(refusal, format!("unmount one of the two, and correct {FSTAB} if it has that mount")))
        .collect()
}

fn wanted_by_node(local: &Local) -> Option<(PathBuf, WantedMount)> {
    let (file, settings) = local.settings_of_node()?;
    let data_directory = DataDirectory::open(&settings.data).ok()?;
    if data_directory.removed {
        return None;
    }
    let has_unit = local.settings_of_service().is_some() && manager::has_node_unit();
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

pub fn check_containers(local: &Local) -> Vec<Finding> {
    let mut mounts: BTreeMap<PathBuf, String> = BTreeMap::new();
    if local.settings_of_service().is_some()
        && let Some((path, wanted)) = wanted_by_node(local)
    {
        mounts.insert(path, wanted.options);
    }
    for line in fstab::lines_of_client() {
        mounts.insert(line.target, line.options);
    }
    if containers::are_chosen() {
        return check_container_options(mounts).into_iter().chain(check_listed_units()).collect();
    }

    // That the machine is not prepared is a problem only if a container uses a mount.
    let Some(hint) = containers::hint() else { return Vec::new() };
    if mounts.is_empty() {
        return Vec::new();
    }
    // A container may also reach the tree through a line of fstab that `keelfs setup` has not made, such as a bind
    // mount.
    let points: Vec<_> = mounts.into_keys().chain(fstab::lines().into_iter().map(|line| line.target)).collect();
    let Some(user) = volumes::container_using(&points) else { return vec![CHECK.good(hint)] };
    vec![CHECK.bad(
        format!("{user} uses the mount, and may stay down after a boot: this machine is not prepared for containers"),
        format!("run `{}` (docs/containers.md)", containers::PREPARING_COMMAND),
    )]
}

/// Containers need the option `restart` to get over an outage, but earlier releases did not add it when they prepared a
/// machine.
fn check_container_options(mounts: BTreeMap<PathBuf, String>) -> Option<Finding> {
    let mut lacking = mounts.into_iter().map(|(path, options)| (path, containers::missing_outage_options(&options)));
    let (path, missing) = lacking.find(|(_, missing)| !missing.is_empty())?;
    Some(CHECK.bad(
        format!(
            "{} lacks {}, so containers may keep running with errors after an outage",
            shell_word(&path),
            missing.join(" and ")
        ),
        format!("run `{}`, or choose the option norestart", containers::PREPARING_COMMAND),
    ))
}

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

fn wanted_by_fstab() -> Vec<(PathBuf, WantedMount)> {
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

fn check_mount(path: &Path, wanted: Option<&WantedMount>, servers: &[Daemon]) -> Finding {
    let shown = shell_word(path);
    if let Some(WantedMount { file, options, command, .. }) = wanted {
        if let Err(why) = check_options(options) {
            return CHECK.bad(next_boot::failure(path, &why), format!("correct {file}"));
        }
        if points::found(path) != Found::Ours {
            return CHECK.bad(format!("{file} asks for {shown}, which is not mounted"), format!("run `{command}`"));
        }
    }

    let remount_by_hand = match wanted {
        Some(wanted) => format!("end the programs that use it, and run `keelfs umount {shown} && {}`", wanted.command),
        None => format!("run `keelfs umount {shown}`, and mount it again"),
    };
    let can_remount = wanted.is_some_and(|wanted| wanted.can_remount);
    let remount = if can_remount { "run `keelfs remount`" } else { &remount_by_hand };

    // Several processes may serve this path: after a lazy unmount, a former mount runs as long as programs use it.
    let processes: Vec<_> = servers.iter().filter(|server| server.mount_point().as_deref() == Some(path)).collect();
    match probe::health_by_child(path, None) {
        Health::Responds => match difference(&processes, path, wanted) {
            Some(difference) => CHECK.bad(format!("{shown} {difference}"), remount),
            // The current mount is as wanted. So a process of another release must serve a former mount.
            None if processes.into_iter().any(Daemon::is_outdated) => CHECK.bad(
                format!("programs still use a former mount of {shown}, which runs another release"),
                "restart the containers and other programs that kept running while it was unmounted",
            ),
            None => CHECK.good(format!("{shown} responds")),
        },
        Health::Dead => CHECK.bad(format!("the process that served {shown} has ended"), remount_by_hand),
        Health::Failed => {
            CHECK.bad(format!("every call on {shown} fails"), format!("its log says why; {remount_by_hand}"))
        }
        Health::Deleted => CHECK.bad(
            format!("the source of the mount at {shown} was deleted, or moved into another mount"),
            format!("restore the source, or move it back. If this finding stays, {remount}"),
        ),
        Health::Unreachable => CHECK.skipped(format!("this user cannot access {shown}")),
        Health::Silent => CHECK.bad(format!("{shown} does not respond"), remedy_for_silence(path, wanted, servers)),
    }
}

/// A lazy unmount alone would not help, because programs would go on waiting in the detached mount.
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

/// After a lazy unmount, no path leads to a mount, so `check_mount` misses it. But programs may still wait in it.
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

fn check_options(options: &str) -> ExitResult {
    let mut others = Vec::new();
    for option in keelfs_fuse::split(options) {
        if let Some(certificate_directory) = option.strip_prefix(TLS_OPTION) {
            // Root makes these mounts. For other users, loading root's private key would fail even if all is well.
            if rustix::process::geteuid().is_root() {
                Keys::load(Path::new(certificate_directory))?;
            }
        } else if option == "bind" || option == "rbind" {
            // The kernel makes a bind mount by itself, so keelfs never sees these options.
            return Ok(());
        } else {
            others.push(option);
        }
    }
    mount_options(&others).map(drop)
}

/// How the running mount differs from what mounting it again would give.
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

/// `None`: the process does not differ, or that cannot be determined.
fn difference_of(process: &Daemon, path: &Path, wanted: Option<&WantedMount>) -> Option<String> {
    if process.is_outdated() {
        return Some("is served by another release than the installed one".into());
    }
    let WantedMount { file, directory, options, is_of_node, .. } = wanted?;

    let export = export_of(process)?;
    if let Some(directory) = directory.as_ref().filter(|directory| **directory != export.path) {
        return Some(format!("shows {}, but {file} asks for {directory}", export.path));
    }

    // `mount -o remount,ro` makes a mount read-only without changing the arguments of its process, so look at the
    // kernel's flag `ro`. A client's mount is left out: there, a read-only certificate also sets that flag.
    let is_node_mount_read_only = *is_of_node && table::mounted_at(path)?.has("ro");
    if is_node_mount_read_only && !comparable_options(options)?.read_only {
        return Some(format!("is read-only, but {file} does not ask for that"));
    }

    let running = process.option("-o").unwrap_or_default();
    let differs = comparable_options(&running.to_string_lossy())? != comparable_options(options)?;
    differs.then(|| format!("has the options {running:?}, but {file} asks for {options:?}"))
}

/// The process was started as `keelfs mount --own-session EXPORT MOUNT_POINT`.
fn export_of(process: &Daemon) -> Option<Export> {
    process.option("--own-session")?.to_str()?.parse().ok()
}

fn comparable_options(options: &str) -> Option<MountOptions> {
    let defaults = mount_options(&[]).ok()?;
    let mut parsed = defaults.clone();
    parsed.take_known(&keelfs_fuse::split(options)).ok()?;
    // mount(8) and systemd add options by themselves, which must not count as differences.
    let MountOptions { retry, execute, labels, without_effect, .. } = defaults;
    Some(MountOptions { retry, execute, labels, without_effect, ..parsed })
}
