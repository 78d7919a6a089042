//! Makes system calls in a child process, for a subcommand that must end in time.
//!
//! A call into a mount can wait where not even SIGKILL ends it: for the reply to a request that the mount has read, or
//! for a lock that another waiting program holds. Such a thread would keep its process from exiting. A child just stays
//! behind.

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The result is `ETIMEDOUT` after `limit`. `None`: no child could be started.
///
/// # Safety
///
/// `calls` must only make system calls: it may neither allocate nor take a lock, which another thread could have held
/// at the fork. It cannot use the descriptors of this process.
pub(crate) unsafe fn within(limit: Duration, calls: impl Fn() -> Result<(), Errno>) -> Option<Result<(), Errno>> {
    // SAFETY: the child only makes system calls, and never returns.
    match unsafe { libc::fork() } {
        0 => unsafe {
            // The reader of this process's output waits until the child has closed that pipe too.
            libc::syscall(libc::SYS_close_range, 0, u32::MAX, 0);
            libc::_exit(calls().err().map_or(0, Errno::raw_os_error))
        },
        pid @ 1.. if let Some(child) = Pid::from_raw(pid) => Some(result_of(child, limit)),
        _ => None,
    }
}

/// The child's exit code is an error number.
fn result_of(child: Pid, limit: Duration) -> Result<(), Errno> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some((_, status)) = waitpid(Some(child), WaitOptions::NOHANG)? {
            let code = status.exit_status().ok_or(Errno::INTR)?;
            return if code == 0 { Ok(()) } else { Err(Errno::from_raw_os_error(code)) };
        }
        if Instant::now() >= deadline {
            let _ = kill_process(child, Signal::KILL);
            return Err(Errno::TIMEDOUT);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
