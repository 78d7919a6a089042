//! `keelfs mount --background`: the mount is served by a child process, `keelfs mount --tell`.
//!
//! The child writes each [`MountProgress`] as a line of JSON to a pipe, so that the user sees its warnings and errors.

use crate::cli::args::MountArgs;
use crate::cli::output::Output;
use keelfs_client::KEYS_VARIABLE;
use keelfs_fuse::Retry;
use keelfs_machine::console::warn;
use keelfs_machine::error::{Context, Exit, ExitError, ExitResult};
use keelfs_machine::mount::parent::MountProgress;
use keelfs_machine::process::children::withhold_descriptors;
use keelfs_machine::process::system_log::Log;
use serde_json::json;
use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Returns when the child's mount is ready or has failed, or when the child continues to try in the background.
pub fn start(args: &MountArgs, dir: &Path, retry: &Retry, output: Output) -> ExitResult {
    let log = Log::choose(args.log.as_deref(), dir)?;
    let what = || "cannot start a keelfs process".to_string();
    let mut command = Command::new(std::env::current_exe().context(what)?);
    command.args(argv(args, dir, &log)?).current_dir("/");
    // The variable may have a relative path, which would be wrong in the child's working directory. `argv` has passed
    // it on as `--tls`.
    command.env_remove(KEYS_VARIABLE).stdin(Stdio::null()).stdout(Stdio::piped());
    withhold_descriptors();
    let mut child = log.attach(&mut command)?.spawn().context(what)?;

    let lines = BufReader::new(child.stdout.take().ok_or_else(|| ExitError::failed(what()))?).lines();
    for line in lines {
        let line = line.context(what)?;
        match serde_json::from_str(&line).context(what)? {
            MountProgress::Mounted => return show(args, dir, &child, &log, output),
            MountProgress::Waiting(why) => warn(&format!("{why}; trying again")),
            MountProgress::Leaving(why) => return still_trying(dir, &why, retry, &log),
            MountProgress::Failed(why) => return Err(ExitError::new(exit_of(&mut child)?, why)),
        }
    }
    let status = child.wait().context(what)?;
    Err(ExitError::failed(format!("cannot mount at {}: its process ended ({status}); see {log}", dir.display())))
}

/// Keep the order of the first four arguments: `keelfs cluster` finds the processes of its mounts by these four and by
/// `--cluster`.
fn argv(args: &MountArgs, dir: &Path, log: &Log) -> ExitResult<Vec<OsString>> {
    let mut argv: Vec<OsString> = vec!["mount".into(), "--own-session".into(), args.export.to_string().into()];
    argv.extend([dir.into(), "--tell".into(), "--source".into(), args.mount_source().into()]);
    let optional: [(&str, Option<OsString>); 5] = [
        ("--cluster", args.cluster.map(|cluster| cluster.to_string().into())),
        ("--tls", keelfs_client::keys_directory(args.keys_directory())?.map(Into::into)),
        ("--log-to", log.argument()),
        ("--namespace", args.namespace.clone().map(Into::into)),
        ("-o", (!args.options.is_empty()).then(|| args.options.join(",").into())),
    ];
    for (flag, value) in optional {
        if let Some(value) = value {
            argv.extend([flag.into(), value]);
        }
    }
    if args.at_once {
        argv.push("--at-once".into());
    }
    if args.sloppy {
        argv.push("--sloppy".into());
    }
    Ok(argv)
}

fn show(args: &MountArgs, dir: &Path, child: &Child, log: &Log, output: Output) -> ExitResult {
    if args.quiet {
        return Ok(());
    }
    let pid = child.id();
    output.show(&json!({ "mount": args.dir, "pid": pid, "log": log.to_string() }), || {
        format!("mounted at {}, served by process {pid}; its log is {log}", dir.display())
    })
}

fn still_trying(dir: &Path, why: &str, retry: &Retry, log: &Log) -> ExitResult {
    let message =
        format!("{} is not mounted yet: {why}. Mounting continues in the background; see {log}", dir.display());
    let has_bg = retry.background == Some(true);
    let has_nofail = retry.may_be_missing;
    if has_bg || has_nofail {
        warn(&message);
        return Ok(());
    }
    Err(ExitError::new(Exit::Unavailable, message))
}

/// Waits for a child that has reported a failure, and returns the exit code for this process.
fn exit_of(child: &mut Child) -> ExitResult<Exit> {
    let status = child.wait().context(|| "cannot watch the mount's process".into())?;
    let passed_on = [Exit::Usage, Exit::NotFound, Exit::Unavailable];
    let exit = passed_on.into_iter().find(|exit| Some(*exit as i32) == status.code());
    Ok(exit.unwrap_or(Exit::Failed))
}
