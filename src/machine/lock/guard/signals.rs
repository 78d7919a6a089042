//! The signals between the holder and the guard. The guard installs no handlers: it blocks all signals, and takes them
//! one by one with [`next_signal`].

use rustix::process::Signal;
use std::io::{Error, Result};
use std::time::Duration;

/// The signals that the holder passes on to the guard, and the guard to the command.
///
/// A signal from the terminal, such as Ctrl-C, may have reached the command directly, which must not get it twice. So
/// the holder uses sigqueue(3), which attaches a value to the signal: 1 if the holder has got the signal from the
/// terminal, and otherwise 0.
pub const PASSED: [Signal; 6] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The signals with which a terminal stops a process group.
pub const STOPS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];
/// Orders the guard to send `SIGTERM` to all processes of the command.
pub const TERMINATE_ALL: Signal = Signal::ALARM;
/// Orders the guard to kill all processes of the command. The kernel sends the same signal when the holder dies.
pub const KILL_ALL: Signal = Signal::VTALARM;

fn all_signals() -> libc::sigset_t {
    // SAFETY: the call fills the set.
    unsafe {
        let mut all = std::mem::zeroed();
        libc::sigfillset(&mut all);
        all
    }
}

/// `how` is `SIG_BLOCK` or `SIG_UNBLOCK`.
pub fn mask_signals(how: libc::c_int) -> Result<()> {
    // SAFETY: the pointer is valid.
    checked(unsafe { libc::sigprocmask(how, &all_signals(), std::ptr::null_mut()) })
}

/// `within` must be less than a second.
pub(super) fn next_signal(within: Duration) -> Option<libc::siginfo_t> {
    let time = libc::timespec { tv_sec: 0, tv_nsec: within.subsec_nanos().into() };
    // SAFETY: all zeros are a valid value, and the pointers are valid.
    unsafe {
        let mut info = std::mem::zeroed();
        (libc::sigtimedwait(&all_signals(), &mut info, &time) > 0).then_some(info)
    }
}

pub fn checked(result: libc::c_int) -> Result<()> {
    if result < 0 { Err(Error::last_os_error()) } else { Ok(()) }
}
