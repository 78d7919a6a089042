//! How the process of a mount reports its progress to the process that has started it.
//!
//! mount(8) must return once the directory is usable, but a process must stay to serve it. So the process that the user
//! has started, the *parent*, starts a second one, and waits for its reports. For example, it gets `Waiting` while no
//! node responds, and then `Mounted`, upon which it exits.

use crate::machine::console::raw;
use crate::machine::error::{Context, ExitError, ExitResult};
use crate::machine::process::children::detach_from_terminal;
use serde::{Deserialize, Serialize};

/// A progress report: one line of JSON on the standard output of the serving process. The two processes may be of
/// different builds, so the names of the variants must not change.
#[derive(Debug, Serialize, Deserialize)]
pub enum MountProgress {
    Mounted,
    /// Not mounted yet, for this reason.
    Waiting(String),
    /// Not mounted yet, for this reason. The serving process continues to try, and the parent need not wait.
    Leaving(String),
    Failed(String),
    /// Never sent to a node, which may be of a build that does not know it.
    Warning(String),
}

/// The process that started this one, if it waits for progress reports.
#[derive(Debug)]
pub struct Parent {
    waits: bool,
}

impl Parent {
    pub fn new(waits: bool) -> Parent {
        Parent { waits }
    }

    /// Report why there is no mount yet.
    pub fn waiting(&self, why: &str) -> ExitResult {
        if self.waits { send(&MountProgress::Waiting(why.into())) } else { Ok(()) }
    }

    /// Log a warning, and show it to the user who waits for the mount.
    pub fn warn(&self, text: String) -> ExitResult {
        tracing::warn!("{text}");
        if self.waits { send(&MountProgress::Warning(text)) } else { Ok(()) }
    }

    /// Report that the mount is ready. From now on this process is independent.
    pub fn mounted(&mut self) -> ExitResult {
        self.leave(&MountProgress::Mounted)
    }

    /// Report that there is no mount yet, and that this process continues to try. From now on it is independent.
    pub fn stop_waiting(&mut self, why: &str) -> ExitResult {
        self.leave(&MountProgress::Leaving(why.into()))
    }

    /// Report why this process ends without a mount.
    pub fn failed(&self, error: &ExitError) {
        if self.waits {
            // The error is also in the log.
            let _ = send(&MountProgress::Failed(error.message.clone()));
        }
    }

    /// Send the last report, unless that was done before.
    fn leave(&mut self, progress: &MountProgress) -> ExitResult {
        if !self.waits {
            return Ok(());
        }
        self.waits = false;
        // Until now Ctrl-C, or the end of the parent's service, was meant to end this process, too.
        detach_from_terminal()?;
        send(progress)
    }
}

fn send(progress: &MountProgress) -> ExitResult {
    let line = serde_json::to_string(progress).context(|| "cannot report the state of the mount".into())?;
    raw(format!("{line}\n").as_bytes()).map(drop)
}
