//! The shared timer, through which the guard knows the deadline.
//!
//! Usually the guard does not need it: the kill timer sends `SIGKILL` to the holder at the deadline, and the guard
//! notices the holder's death. But if the holder is pid 1 of a pid namespace, as in a container, the kernel drops that
//! signal (`sig_task_ignored` in kernel/signal.c).

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_gettime,
    timerfd_settime,
};
use std::io::{Error, ErrorKind, Result};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::process::Command;
use std::time::Duration;

/// Tells the guard the number of the timer's descriptor.
pub const VARIABLE: &str = "KEELFS_GUARD_TIMER";

/// A timerfd that serves as a shared variable. Its clock also counts while the machine sleeps.
pub struct Deadline(OwnedFd);

impl Deadline {
    pub fn new() -> Result<Deadline> {
        // No `CLOEXEC`, because the guard must inherit the descriptor.
        Ok(Deadline(timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::empty())?))
    }

    pub fn share_with(&self, guard: &mut Command) {
        guard.env(VARIABLE, self.0.as_raw_fd().to_string());
    }

    /// Only the guard may call this, and only once.
    pub fn inherit() -> Result<Deadline> {
        let number = std::env::var(VARIABLE).ok().and_then(|text| text.parse::<RawFd>().ok());
        let number = number.filter(|number| *number >= 0).ok_or(ErrorKind::NotFound)?;
        // SAFETY: the holder has left this descriptor open, and nothing else in this process uses it.
        let timer = unsafe { OwnedFd::from_raw_fd(number) };
        fcntl_setfd(&timer, FdFlags::CLOEXEC)?;
        Ok(Deadline(timer))
    }

    /// Zero disarms the timer, which has the same effect as a deadline in the past.
    pub fn set(&self, since_boot: Duration) -> Result<()> {
        let it_value = since_boot.try_into().map_err(Error::other)?;
        let setting = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(&self.0, TimerfdTimerFlags::ABSTIME, &setting)?;
        Ok(())
    }

    pub fn time_left(&self) -> Duration {
        timerfd_gettime(&self.0).ok().and_then(|setting| setting.it_value.try_into().ok()).unwrap_or_default()
    }
}
