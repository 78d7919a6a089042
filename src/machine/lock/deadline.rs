//! The time at which the command of `keelfs lock` must have ended, because the lock may expire afterwards.
//!
//! Two processes share this deadline. The *holder*, `keelfs lock` itself, renews the lock and moves the deadline. Its
//! child, the *guard*, runs the command, and kills the command when no time is left.
//!
//! Usually the guard does not need the deadline. If the holder is stopped, as by `SIGSTOP`, and so cannot renew its
//! lock, a timer (set in the module `job`) makes the kernel send it `SIGKILL` at the deadline. The guard notices the
//! holder's death, and kills the command. But if the holder is pid 1 of a pid namespace, as in a container, the kernel
//! drops that signal (`sig_task_ignored` in kernel/signal.c). For that case, the guard must know the deadline itself.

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

/// A timerfd that serves as a shared variable: the holder sets it, and the guard asks it how much time is left. Its
/// clock also counts while the machine sleeps.
pub struct Deadline(OwnedFd);

impl Deadline {
    pub fn new() -> Result<Deadline> {
        // The flag `CLOEXEC` is left out, because the guard must inherit the descriptor.
        Ok(Deadline(timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::empty())?))
    }

    /// Tells the guard, which is about to be started, the number of the descriptor that it will
    /// [inherit](Deadline::inherit).
    pub fn share_with(&self, guard: &mut Command) {
        guard.env(VARIABLE, self.0.as_raw_fd().to_string());
    }

    /// Takes over the holder's timer. Only the guard may call this, and only once.
    pub fn inherit() -> Result<Deadline> {
        let number = std::env::var(VARIABLE).ok().and_then(|text| text.parse::<RawFd>().ok());
        let number = number.filter(|number| *number >= 0).ok_or(ErrorKind::NotFound)?;
        // SAFETY: the holder has left this descriptor open, and nothing else in this process uses it.
        let timer = unsafe { OwnedFd::from_raw_fd(number) };
        // The guard's command must not inherit the timer in turn.
        fcntl_setfd(&timer, FdFlags::CLOEXEC)?;
        Ok(Deadline(timer))
    }

    /// Sets the deadline, as time since the boot. The kernel takes zero as a request to disarm the timer. That has the
    /// same effect as a deadline in the past: [`Deadline::time_left`] returns zero.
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
