//! Processes on this machine: how children are started and ended, and where a process logs.
//!
//! [`children`] handles long-running processes of keelfs, and [`programs`] runs tools such as `systemctl`. The
//! remaining modules set up this process itself.

pub mod children;
pub(crate) mod forked;
pub(crate) mod interruption;
pub(crate) mod oom;
pub mod programs;
pub mod runtime;
pub mod system_log;
pub mod trace;

use std::sync::mpsc;
use std::time::Duration;

/// Makes a blocking call with a time limit, because a call into a mount may never return. `None`: the call continues in
/// its thread.
pub fn within<T: Send + 'static>(limit: Duration, call: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || _ = sender.send(call()));
    receiver.recv_timeout(limit).ok()
}
