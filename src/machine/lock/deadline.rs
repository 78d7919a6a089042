//! The time at which the command of `keelfs lock` must have ended: a timer that the holder sets, and its guard reads.
//!
//! A holder that is stopped cannot renew its lock. Normally a second timer then kills the holder, and the guard notices
//! that death. But the kernel drops the `SIGKILL` of a timer for the first process of a pid namespace
//! (`sig_task_ignored` in kernel/signal.c). So the guard must know the deadline itself.

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_gettime,
    timerfd_settime,
};
use std::io::{Error, ErrorKind, Result};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::process::Command;
use std::time::Duration;

/// The environment variable that tells the guard the number of the timer's descriptor.
pub const VARIABLE: &str = "KEELFS_GUARD_TIMER";

/// A timerfd that the holder and the guard share. Its clock also counts while the machine sleeps.
pub struct Deadline(OwnedFd);

impl Deadline {
    pub fn new() -> Result<Deadline> {
        Ok(Deadline(timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::empty())?))
    }

    /// Lets the guard that this command starts [inherit](Deadline::inherit) the timer.
    pub fn share_with(&self, guard: &mut Command) {
        guard.env(VARIABLE, self.0.as_raw_fd().to_string());
    }

    /// Takes over the holder's timer. Only the guard may call this, and only once.
    pub fn inherit() -> Result<Deadline> {
        let number = std::env::var(VARIABLE).ok().and_then(|text| text.parse::<RawFd>().ok());
        let number = number.filter(|number| *number >= 0).ok_or(ErrorKind::NotFound)?;
        // SAFETY: the holder has left this descriptor open, and nothing else in this process uses it.
        let timer = unsafe { OwnedFd::from_raw_fd(number) };
        fcntl_setfd(&timer, FdFlags::CLOEXEC)?;
        Ok(Deadline(timer))
    }

    /// Sets the deadline, as time since the boot. With zero, no time is left.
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
