//! `keelfs reload`

use crate::cli::args::ReloadArgs;
use crate::cli::error::{CliResult, Context, ExitError};
use crate::cli::output::Output;
use crate::cli::process::children::{Daemon, Service};
use crate::cli::remote::local::Local;
use crate::cli::remote::settings;
use crate::net::Keys;
use crate::node::{DataDirectory, check_keys};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

/// A signal has no result, so this process reads the keys too, and fails if the others will refuse them.
pub fn reload(ReloadArgs { pid, config }: ReloadArgs, output: Output) -> CliResult {
    match pid {
        Some(pid) => {
            let process = Pid::from_raw(pid).ok_or_else(|| ExitError::usage("0 is no process"))?;
            kill_process(process, Signal::HUP).context(|| format!("cannot send SIGHUP to process {pid}"))?;
        }
        None => {
            Local::of_package()?.check_access()?;
            reload_all()?;
        }
    }
    let settings = settings::load(&config)?;
    let keys = settings.tls.as_deref().map(Keys::load).transpose()?;
    if pid.is_some() || DataDirectory::exists(&settings.data) {
        check_keys(keys.as_ref())?;
    }
    if output.json { output.show(&json!({ "reloaded": pid }), String::new) } else { Ok(()) }
}

/// Have the node and the mounts of this machine read their keys again.
pub fn reload_all() -> CliResult {
    for process in [Service::AnyNode, Service::AnyMount].iter().flat_map(Daemon::all) {
        process.signal(Signal::HUP)?;
    }
    Ok(())
}
