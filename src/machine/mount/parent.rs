//! How the process of a mount reports its progress to its *parent*, the process that has started it.
//!
//! mount(8) must return once the directory is usable, but a process must stay to serve the mount. So the parent starts
//! the *serving process*, and waits for its reports. A node also starts a serving process, but does not wait for
//! reports, and so gets none.

use crate::console::raw;
use crate::error::{Context, ExitError, ExitResult};
use crate::process::children::detach_from_terminal;
use serde::{Deserialize, Serialize};

/// One line of JSON on the standard output of the serving process. The two processes may be of different builds, so the
/// names of the variants must not change.
#[derive(Debug, Serialize, Deserialize)]
pub enum MountProgress {
    Mounted,
    /// Not mounted yet, for this reason.
    Waiting(String),
    /// Not mounted yet, for this reason. The serving process continues to try, and the parent need not wait.
    Leaving(String),
    Failed(String),
}

#[derive(Debug)]
pub struct Parent {
    waits: bool,
}

impl Parent {
    pub fn new(waits: bool) -> Parent {
        Parent { waits }
    }

    pub fn waiting(&self, why: &str) -> ExitResult {
        if self.waits { send(&MountProgress::Waiting(why.into())) } else { Ok(()) }
    }

    pub fn mounted(&mut self) -> ExitResult {
        self.leave(&MountProgress::Mounted)
    }

    pub(crate) fn stop_waiting(&mut self, why: &str) -> ExitResult {
        self.leave(&MountProgress::Leaving(why.into()))
    }

    pub fn failed(&self, error: &ExitError) {
        if self.waits {
            // A failure to send does not matter, because the mount's log has the error too.
            let _ = send(&MountProgress::Failed(error.message.clone()));
        }
    }

    /// Sends the last report. Later calls do nothing.
    fn leave(&mut self, progress: &MountProgress) -> ExitResult {
        if !self.waits {
            return Ok(());
        }
        self.waits = false;
        // So far, this process has shared the parent's process group, so that Ctrl-C has ended both. From now on, it
        // must outlive the parent.
        detach_from_terminal()?;
        send(progress)
    }
}

fn send(progress: &MountProgress) -> ExitResult {
    let line = serde_json::to_string(progress).context(|| "cannot report the state of the mount".into())?;
    raw(format!("{line}\n").as_bytes()).map(drop)
}
