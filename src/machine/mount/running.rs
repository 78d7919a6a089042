//! Compares options with those of a running mount.
//!
//! A remount changes the kernel's flags, such as `ro`. The other options are *fixed* while the mount's process runs.
//! mount(8) repeats them from fstab at each remount. So a fixed option is an error only if it differs, or if the line
//! of fstab no longer has it. They are read from the command line of the process, because the mount itself may not
//! respond.

use super::options::defaults;
use super::overlap::is_served_by;
use super::points;
use crate::error::{ExitError, ExitResult};
use crate::host::export::TLS_OPTION;
use crate::host::fstab::{self, FSTAB, FstabLine};
use crate::host::mount_table::MountTable;
use crate::process::children::{Daemon, Service};
use keelfs_fuse::{MountOptions, Retry, split, table};
use std::path::Path;

/// Fails unless each of the `given` options is in effect after a remount that sets these `flags`.
pub fn check_remount(dir: &Path, given: &[String], flags: &MountOptions) -> ExitResult {
    let MountTable(mounts) = MountTable::own();
    let mount = mounts.iter().rfind(|mount| mount.path == dir);
    let is_in_table = |option: &str| mount.is_some_and(|mount| mount.has_fs_option(option));
    let is_fixed = |option: &str| match option {
        // mount(8) repeats `nosuid` and `nodev` from the kernel's table, and these override the option.
        "allow_suid" => !flags.setuid,
        "allow_dev" => !flags.devices,
        _ => MountOptions::is_fixed(option) || option.starts_with(TLS_OPTION),
    };
    let fixed: Vec<String> = given.iter().filter(|option| is_fixed(option) && !is_in_table(option)).cloned().collect();
    if fixed.is_empty() {
        return Ok(());
    }

    let (unapplied, why) = match server_of(dir) {
        Some(server) => (changes(&server, &fixed), "the running mount cannot change to"),
        None => (fixed, "the options of the running mount are unknown here, and it cannot change to"),
    };
    if unapplied.is_empty() {
        return Ok(());
    }
    Err(ExitError::failed(format!(
        "{why} {}; edit the options in /etc/fstab or in the node's settings and run `keelfs remount`, or unmount and \
         mount again",
        unapplied.join(",")
    )))
}

/// Fails if the mount has an option that its line of fstab and the `given` options lack. Ansible's module `mount`, for
/// example, edits the line and remounts. Only if that fails does it unmount and mount again.
pub fn check_nothing_removed(dir: &Path, given: &[String]) -> ExitResult {
    let is_here = |line: &FstabLine| line.is_keelfs() && points::absolute(&line.target).is_ok_and(|at| at == dir);
    let Some(line) = fstab::lines().into_iter().find(is_here) else { return Ok(()) };
    let Some(server) = server_of(dir) else { return Ok(()) };
    let removed = omissions(&server, &[&split(&line.options), given].concat());
    if removed.is_empty() {
        return Ok(());
    }
    Err(ExitError::failed(format!(
        "the running mount cannot drop {}, which its line in {FSTAB} lacks; run `keelfs remount`, or unmount and mount \
         again",
        removed.join(",")
    )))
}

/// Whether the mount at `dir` was made from this source, and with options of the same meaning.
pub fn is_mounted_as(dir: &Path, source: &str, given: &[String]) -> bool {
    server_of(dir).is_some_and(|server| {
        let has_source = server.option("--source").is_some_and(|own| own == source);
        has_source && settings(&[&options_of(&server)]) == settings(&[given])
    })
}

/// Only a process that keelfs has started has all its options in one argument.
fn server_of(dir: &Path) -> Option<Daemon> {
    let mount = table::mounted_at(dir)?;
    let mut servers = Daemon::all(&Service::AnyMount).into_iter();
    servers.find(|server| server.mount_point().is_some() && is_served_by(&mount, server.pid))
}

fn options_of(server: &Daemon) -> Vec<String> {
    let mut options = given_to(server);
    options.extend(server.option("--tls").map(|keys| format!("{TLS_OPTION}{}", keys.display())));
    options
}

/// Without a certificate that keelfs has found by itself.
fn given_to(server: &Daemon) -> Vec<String> {
    split(&server.option("-o").unwrap_or_default().to_string_lossy())
}

/// Those of the `fixed` options that would change the mount of this process.
fn changes(server: &Daemon, fixed: &[String]) -> Vec<String> {
    let own = options_of(server);
    let running = settings(&[&own]);
    let has_effect = |more: &[String]| settings(&[&own, more]) != running;
    // The settings lack the certificate, an `allow_*` that another option overrides, and the default of another
    // release.
    let is_compared_as_text = |option: &str| {
        let may_have_other_default = option.starts_with("snapshots=") && server.is_outdated();
        option.starts_with(TLS_OPTION) || option.starts_with("allow_") || may_have_other_default
    };
    // A later option may undo an earlier one, as in `soft,hard`.
    let have_effect_together = has_effect(fixed);
    let is_change = |option: &&String| {
        if is_compared_as_text(option) {
            !own.contains(option)
        } else {
            have_effect_together && has_effect(std::slice::from_ref(option))
        }
    };
    fixed.iter().filter(is_change).cloned().collect()
}

/// The options of this process that a remount keeps, but that a new mount with the `wanted` options would lack.
fn omissions(server: &Daemon, wanted: &[String]) -> Vec<String> {
    let is_certificate = |option: &String| option.starts_with(TLS_OPTION);
    let (certificates, mut kept): (Vec<_>, Vec<_>) = given_to(server).into_iter().partition(is_certificate);
    kept.retain(|option| MountOptions::is_fixed(option) || option.starts_with("allow_"));
    let of_new_mount = settings(&[wanted]);
    let has_effect = |earlier: &[String]| settings(&[earlier, wanted]) != of_new_mount;
    let have_effect_together = has_effect(&kept);
    kept.retain(|option| have_effect_together && has_effect(std::slice::from_ref(option)));
    if !wanted.iter().any(is_certificate) {
        kept.extend(certificates);
    }
    kept
}

/// What these lists of options mean together for a mount that runs. `None`: they conflict.
fn settings(lists: &[&[String]]) -> Option<MountOptions> {
    let mut options = defaults();
    options.take_known(&lists.concat()).ok()?;
    options.labels.sort();
    options.labels.dedup();
    Some(MountOptions { retry: Retry::default(), without_effect: Vec::new(), ..options })
}
