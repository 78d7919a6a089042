//! Processes on this machine: how children are started and ended, and where a process logs.
//!
//! There are two kinds of children. [`children`] handles long-running processes of keelfs, such as the mount that a
//! node starts. [`programs`] runs tools such as `systemctl`, and waits for their output. The remaining modules set up
//! this process itself: its runtime, its log, and its protection from signals and the OOM killer.

pub mod children;
pub(crate) mod interruption;
pub(crate) mod oom;
pub mod programs;
pub mod runtime;
pub mod system_log;
pub mod trace;

use std::sync::mpsc;
use std::time::Duration;

/// Makes a blocking call in its own thread, with a time limit, because a call into a mount may never return. `None`:
/// the call has not returned in time, and continues in its thread.
pub fn within<T: Send + 'static>(limit: Duration, call: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || _ = sender.send(call()));
    receiver.recv_timeout(limit).ok()
}
