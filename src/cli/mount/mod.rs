//! `keelfs mount` and `keelfs umount`: mounts served by a process without a replica.

mod background;
pub mod beside_node;
pub mod guard;
pub mod helper;
mod incidents;
pub mod metrics;
mod oom;
pub mod overlap;
pub mod points;
mod restarts;
mod serving;

use crate::cli::args::{MountArgs, TLS_OPTION, UmountArgs};
use crate::cli::error::{CliResult, Context, Exit, ExitError};
use crate::cli::mount::guard::hidden_by_mount;
use crate::cli::mount::points::Unmount;
use crate::cli::output::{Output, warn};
use crate::cli::process::children::leave_session;
use crate::cli::remote::local::Local;
use crate::cli::runtime::{block_on, block_on_one_thread};
use crate::fuse::{self, BadOption, MountOptions, Namespace};
use serde_json::json;
use std::path::Path;

const REMOUNT: &str = "remount";

/// `keelfs mount`
pub fn mount(mut args: MountArgs, output: Output) -> CliResult {
    if args.keys_directory().is_none() && !args.own_session {
        args.tls = Local::keys_for(&args.export.nodes);
    }
    let mounted = try_mount(&args, output);
    if let Err(error) = &mounted {
        background::report_failure(&args, error);
    }
    if let Some(log) = &args.log_to {
        crate::cli::process::system_log::remove_if_empty(log);
    }
    mounted
}

fn try_mount(args: &MountArgs, output: Output) -> CliResult {
    if args.own_session && !args.tell {
        leave_session()?;
    }
    let what = || "cannot mount in another namespace".to_string();
    let namespace = Namespace::named(args.namespace.as_deref()).context(what)?;
    let dir = namespace.run(|| points::absolute(&args.dir)).context(what)??;
    if args.options.iter().any(|arg| arg == REMOUNT) {
        return namespace.run(|| remount(args, &dir)).context(what)?;
    }
    let mut options = MountOptions { source: args.mount_source(), ..defaults() };
    take(&mut options, args)?;
    // With --tell, the process that started this one has prepared the directory and printed the warnings.
    let point = if namespace.is_ours() && !args.tell { points::prepare(&dir)? } else { None };
    // With --at-once, the node has logged this warning.
    if point.is_some()
        && !args.at_once
        && let Some(hidden) = hidden_by_mount(&dir)
    {
        warn(&hidden);
    }
    // Services may start before the cluster does. Users other than root cannot mount on a closed directory.
    if let Some(point) = &point
        && options.retry.at_boot
        && !args.fake
        && rustix::process::geteuid().is_root()
    {
        point.close();
    }
    drop(namespace);
    match args.background {
        _ if args.fake => block_on(serving::probe(args, &dir, &options)),
        true => background::start(args, &dir, &options.retry, output),
        false => block_on_one_thread(serving::serve(args, &dir, options, point)),
    }
}

/// `mount -o remount,ro DIR`: change the flags of an existing mount. All other flags and options stay. Options for the
/// mount's own process are accepted and ignored, because mount(8) repeats those of fstab or of its table.
fn remount(args: &MountArgs, dir: &Path) -> CliResult {
    let what = || format!("cannot remount {}", dir.display());
    let mut options = fuse::flags_of(dir).context(what)?;
    let was_synchronous = options.write_behind.is_none();
    take(&mut options, args)?;
    if was_synchronous && options.write_behind.is_some() {
        warn("write-behind takes effect only when you mount again, as `keelfs remount` does");
    }
    fuse::remount(dir, &options).context(what)
}

/// `keelfs umount`
pub fn umount(args: UmountArgs, output: Output) -> CliResult {
    let dir = points::absolute(&args.dir)?;
    let failure = if args.lazy { None } else { points::sync(&dir).err().and_then(|error| error.raw_os_error()) };
    if failure == Some(libc::ETIMEDOUT) {
        let why = "its process or the majority does not answer, so its last changes may not be durable; try again later, \
                   or risk them with --lazy. Waiting does not help if its keys are revoked, or after `keelfs recover`";
        return Err(ExitError::new(Exit::NoMajority, format!("cannot unmount {}: {why}", dir.display())));
    }
    let mut notes = fuse::ForeignNote::all(&dir, None);
    // A mount that is dead, or that continues after a lazy unmount, may have losses that nobody was told of.
    notes.retain(|note| !args.lazy && note.is_locked());
    points::release(&dir, if args.lazy { Unmount::Lazy } else { Unmount::Clean })?;
    notes.iter().for_each(fuse::ForeignNote::remove);
    if failure == Some(libc::EIO) {
        return Err(ExitError::failed(format!(
            "{} is unmounted, but had lost its last changes; its log says why",
            dir.display()
        )));
    }
    if output.json { output.show(&json!({ "unmounted": dir.to_string_lossy() }), String::new) } else { Ok(()) }
}

/// The mount options of a mount beside a node.
pub fn mount_options(argv: &[String]) -> CliResult<MountOptions> {
    let mut options = defaults();
    options.take(&fuse::split(&argv.join(","))).map_err(bad)?;
    Ok(options)
}

/// By default all users of the machine can access a mount that root made.
fn defaults() -> MountOptions {
    MountOptions { allow_other: rustix::process::geteuid().is_root(), ..MountOptions::default() }
}

/// Apply the arguments of `-o`, except the directory of the keys, which does not concern the kernel.
fn take(options: &mut MountOptions, args: &MountArgs) -> CliResult {
    // Values that contain a comma are quoted.
    let mut argv = fuse::split(&args.options.join(","));
    argv.retain(|arg| !arg.starts_with(TLS_OPTION));
    if args.sloppy { options.take_known(&argv) } else { options.take(&argv) }.map_err(bad)
}

fn bad(option: BadOption) -> ExitError {
    ExitError::usage(option.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_option_is_a_usage_error() {
        let refused = mount_options(&["rw", "alow_other"].map(String::from)).unwrap_err();
        assert_eq!(refused.exit, Exit::Usage);
        assert!(refused.message.contains("alow_other"), "{refused}");
    }
}
