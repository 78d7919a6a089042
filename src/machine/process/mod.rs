//! Processes on this machine: how children are started and ended, and where a process logs.

pub mod children;
pub mod oom;
pub mod programs;
pub mod runtime;
pub mod system_log;
pub mod trace;

use rustix::fs::Mode;
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

pub fn umask() -> u32 {
    static MASK: LazyLock<u32> = LazyLock::new(|| {
        let mask = rustix::process::umask(Mode::from_raw_mode(0o077));
        rustix::process::umask(mask);
        mask.as_raw_mode()
    });
    *MASK
}

/// `None`: the call has not returned in time, and continues in its thread.
pub fn within<T: Send + 'static>(limit: Duration, call: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || _ = sender.send(call()));
    receiver.recv_timeout(limit).ok()
}
