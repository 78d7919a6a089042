//! The time since the boot, and whether the machine has slept.
//!
//! Leases are measured with the monotonic clock, which stands still during sleep. So a laptop that wakes up after an
//! hour would still trust a lease of 450 ms. The boot clock does count sleep, so the difference between the two clocks
//! grows with each sleep. [`Awake`] watches that difference.

use crate::bugs::{self, Bug};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The two clocks are not read at the same moment, so their difference varies a little. Only a growth by more than this
/// counts as a sleep.
const SLEEP_MIN: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub struct Awake {
    seen: Mutex<SleepSoFar>,
}

#[derive(Debug, Default)]
struct SleepSoFar {
    /// Since the boot.
    total: Duration,
    /// When this process first detected the last sleep, which is at or after the end of that sleep.
    woke: Option<Instant>,
}

impl Awake {
    pub fn new() -> Awake {
        Awake { seen: Mutex::new(SleepSoFar { total: slept(), woke: None }) }
    }

    /// Whether the machine has certainly been awake all the time since `start`.
    pub fn since(&self, start: Instant) -> bool {
        let total = slept();
        let mut seen = self.seen.lock();
        let has_slept_again = total > seen.total + SLEEP_MIN;
        if has_slept_again && !bugs::is_enabled(Bug::LeaseOutlastsSleep) {
            *seen = SleepSoFar { total, woke: Some(Instant::now()) };
        }
        seen.woke.is_none_or(|woke| start > woke)
    }
}

fn slept() -> Duration {
    // The order matters. If the process is delayed between these two readings, only `without_sleep` grows. The result
    // is then too small, so the delay is not mistaken for a sleep.
    let with_sleep = since_boot();
    let without_sleep = read_clock(libc::CLOCK_MONOTONIC);
    with_sleep.saturating_sub(without_sleep)
}

/// The time since this machine booted, including the time that it has slept.
pub fn since_boot() -> Duration {
    read_clock(libc::CLOCK_BOOTTIME)
}

fn read_clock(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec::default();
    // The simulation replaces the clocks of the C library. So this calls the C library, as `Instant` does, and makes no
    // system call of its own.
    // SAFETY: the pointer is valid.
    unsafe { libc::clock_gettime(clock, &mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
