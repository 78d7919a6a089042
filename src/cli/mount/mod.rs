//! `keelfs mount`, `keelfs umount` and `keelfs remount`.
//!
//! With `--background`, a second process serves the mount. That process runs this code too, and skips what the first
//! has done.
//!
//! When keelfs itself starts a mount's process, it passes hidden flags:
//!
//! * `--own-session`: detach from the terminal. keelfs always passes this flag, so it also marks such a process.
//! * `--tell`: report progress and errors to the parent process, which waits for them.
//! * `--at-once`: mount before the cluster has responded. A node starts its own mount in this way.
//! * `--log-to`: write the messages of the process to syslog, or to a file.

mod background;
pub mod files;
pub mod helper;

use crate::cli::args::{MountArgs, UmountArgs};
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_fuse::{MountOptions, Namespace};
use keelfs_machine::console::warn;
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_machine::host::export::TLS_OPTION;
use keelfs_machine::mount::guard::hidden_by_mount;
use keelfs_machine::mount::options::{bad_option, defaults};
use keelfs_machine::mount::parent::Parent;
use keelfs_machine::mount::points;
use keelfs_machine::mount::running;
use keelfs_machine::mount::serving::{self, MountRequest};
use keelfs_machine::process::children::detach_from_terminal;
use keelfs_machine::process::runtime::{block_on, block_on_one_thread};
use keelfs_machine::process::system_log;
use keelfs_machine::remount::{self, Remounted, WithoutTurn};
use serde_json::json;
use std::path::Path;
use std::time::Duration;

const REMOUNT: &str = "remount";

pub fn mount(mut args: MountArgs, output: Output) -> ExitResult {
    // If keelfs itself has started this process, the parent has already chosen the certificate, or none.
    let is_started_by_keelfs = args.own_session;
    if args.keys_directory().is_none() && !is_started_by_keelfs {
        args.tls = find::keys_for(&args.export.nodes);
    }
    let mounted = try_mount(&args, output);
    if let Err(error) = &mounted {
        Parent::new(args.tell).failed(error);
    }
    if let Some(log) = &args.log_to {
        system_log::remove_if_empty(log);
    }
    mounted
}

fn try_mount(args: &MountArgs, output: Output) -> ExitResult {
    // With --tell, this process detaches later, when the parent stops waiting. Until then, Ctrl-C must end both.
    if args.own_session && !args.tell {
        detach_from_terminal()?;
    }

    let what = || "cannot mount in another namespace".to_string();
    let namespace = Namespace::named(args.namespace.as_deref()).context(what)?;
    let dir = namespace.run(|| points::absolute(&args.dir)).context(what)??;
    if args.options.iter().any(|arg| arg == REMOUNT) {
        return namespace.run(|| change_flags(args, &dir)).context(what)?;
    }
    let mut options = MountOptions { source: args.mount_source(), ..defaults() };
    apply_options(&mut options, args)?;
    if namespace.is_ours() && is_renamed_and_mounted(args, &dir, &options) {
        return Ok(());
    }

    // With --tell, the parent process has already prepared the mount point.
    let should_prepare = namespace.is_ours() && !args.tell;
    // The local directory that the mount will hide. `None`: not prepared here, or it belongs to an automounter.
    let point = if should_prepare { points::prepare(&dir)? } else { None };
    if let Some(point) = &point {
        // With --at-once, the node has already logged this warning.
        if !args.at_once
            && let Some(hidden) = hidden_by_mount(&dir)
        {
            warn(&hidden);
        }
        // At boot, the mount may wait long for the cluster, while services already start and write to the local
        // directory. Only root closes that directory, because other users cannot mount on a closed one.
        let mounts_at_boot = options.retry.at_boot && !args.fake;
        if mounts_at_boot && rustix::process::geteuid().is_root() {
            point.close();
        }
    }
    // The open file of another namespace would keep that namespace alive for as long as this process serves the mount.
    drop(namespace);

    if args.fake {
        block_on(serving::probe(&request(args), &dir, &options))
    } else if args.background {
        background::start(args, &dir, &options.retry, output)
    } else {
        block_on_one_thread(serving::serve(&request(args), &dir, options, point))
    }
}

fn request(args: &MountArgs) -> MountRequest<'_> {
    MountRequest {
        export: &args.export,
        keys: args.keys_directory(),
        cluster: args.cluster,
        namespace: args.namespace.as_deref(),
        at_once: args.at_once,
        parent_waits: args.tell,
    }
}

/// `mount -o remount,ro DIR`: changes the kernel's flags of an existing mount. Flags that are not named stay.
fn change_flags(args: &MountArgs, dir: &Path) -> ExitResult {
    let what = || format!("cannot remount {}", dir.display());
    let mut options = keelfs_fuse::flags_of(dir).context(what)?;
    // mount(8) never passes `exec` or `symfollow` on. It repeats `noexec` and `nosymfollow` if they are to stay.
    if args.is_from_helper() {
        options.execute = true;
        options.follow_links = true;
    }
    apply_options(&mut options, args)?;
    running::check_remount(dir, &args.split_options(), &options).context(what)?;
    if args.is_from_helper() {
        running::check_nothing_removed(dir, &args.split_options()).context(what)?;
    }
    if args.fake { Ok(()) } else { keelfs_fuse::remount(dir, &options).context(what) }
}

/// `mount -a` skips a line of fstab if the kernel's table has its source, but `fsname=` replaces the source there.
fn is_renamed_and_mounted(args: &MountArgs, dir: &Path, options: &MountOptions) -> bool {
    let source = args.mount_source();
    let is_renamed = args.is_from_helper() && options.source != source;
    is_renamed && running::is_mounted_as(dir, &source, &args.split_options())
}

pub fn umount(args: UmountArgs, output: Output) -> ExitResult {
    let dir = points::absolute(&args.dir)?;
    // If this machine mounts there at boot, programs expect the tree at that path: a container engine, for example,
    // would create its volumes on the local disk.
    let stays_closed = !args.unlock && points::is_permanent(&dir);
    let afterwards = if stays_closed { points::Afterwards::Unchanged } else { points::Afterwards::Open };
    points::sync_and_release(&dir, args.lazy, afterwards)?;
    if output.json { output.show(&json!({ "unmounted": dir.to_string_lossy() }), String::new) } else { Ok(()) }
}

/// `tls=DIR` is left to [`MountArgs::keys_directory`].
fn apply_options(options: &mut MountOptions, args: &MountArgs) -> ExitResult {
    let mut argv = args.split_options();
    argv.retain(|arg| !arg.starts_with(TLS_OPTION));
    let applied = if args.sloppy { options.take_known(&argv) } else { options.take(&argv) };
    applied.map_err(bad_option)
}

pub async fn remount(force: bool, timeout: Duration, output: Output) -> ExitResult {
    if !rustix::process::geteuid().is_root() {
        return Err(ExitError::failed("only root can remount: use sudo"));
    }
    // An error in printing must not stop the remount halfway: the terminal may be gone.
    let show_step = |step: &str| _ = output.print_text(step);
    let without_turn = if force { WithoutTurn::Force } else { WithoutTurn::Wait(timeout) };
    let Remounted { points, restarted } = remount::run(&find::node_of_package()?, without_turn, &show_step).await?;
    output.show(&json!({ "remounted": points, "restarted": restarted }), || format!("remounted {}", points.join(", ")))
}
