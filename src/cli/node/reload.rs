//! `keelfs reload`: sends SIGHUP to this machine's node and mounts, which then load their certificates again.

use crate::cli::args::ReloadArgs;
use crate::cli::output::Output;
use crate::cli::{config, find};
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_machine::process::children::reload_all;
use keelfs_net::Keys;
use keelfs_node::{DataDirectory, check_keys};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

pub fn reload(ReloadArgs { pid, config }: ReloadArgs, output: Output) -> ExitResult {
    match pid {
        Some(pid) => {
            let process = Pid::from_raw(pid).ok_or_else(|| ExitError::usage("0 is no process"))?;
            kill_process(process, Signal::HUP).context(|| format!("cannot send SIGHUP to process {pid}"))?;
        }
        None => {
            find::node_of_package()?.check_access()?;
            reload_all()?;
        }
    }

    // The signalled processes cannot report whether they have accepted the certificate. So this process loads it too,
    // and fails for the same reasons.
    let settings = config::load(&config)?;
    let keys = settings.tls.as_deref().map(Keys::load).transpose()?;
    // A node also refuses the certificate of a client. `pid` always names a node, because the argument is meant for the
    // node's systemd unit.
    let has_node = pid.is_some() || DataDirectory::exists(&settings.data);
    if has_node {
        check_keys(keys.as_ref())?;
    }
    if output.json { output.show(&json!({ "reloaded": pid }), String::new) } else { Ok(()) }
}
