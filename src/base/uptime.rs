//! The time since the boot, and whether the machine has slept.
//!
//! Leases are measured with the monotonic clock, which stands still during sleep. So a laptop that wakes up after an
//! hour would still trust a lease of 450 ms. The boot clock does count sleep, so the difference between the two clocks
//! grows with each sleep. [`Awake`] watches that difference.

use crate::bugs::{self, Bug};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// A smaller growth of the difference between the clocks is no sleep.
const SLEEP_MIN: Duration = Duration::from_millis(10);

/// Detects that this machine has slept.
#[derive(Debug, Default)]
pub struct Awake {
    seen: Mutex<SleepSoFar>,
}

/// What this process has noticed of the machine's sleep.
#[derive(Debug, Default)]
struct SleepSoFar {
    /// How long the machine has slept since it booted.
    total: Duration,
    /// When this process noticed the end of the last sleep.
    woke: Option<Instant>,
}

impl Awake {
    pub fn new() -> Awake {
        Awake { seen: Mutex::new(SleepSoFar { total: slept(), woke: None }) }
    }

    /// Whether the machine has been awake since this time.
    pub fn since(&self, start: Instant) -> bool {
        let total = slept();
        let mut seen = self.seen.lock();
        if total > seen.total + SLEEP_MIN && !bugs::is_enabled(Bug::LeaseOutlastsSleep) {
            *seen = SleepSoFar { total, woke: Some(Instant::now()) };
        }
        seen.woke.is_none_or(|woke| start > woke)
    }
}

/// The time that this machine has slept since it booted. If the process is interrupted between reading the two clocks,
/// the result is too small.
fn slept() -> Duration {
    since_boot().saturating_sub(read_clock(libc::CLOCK_MONOTONIC))
}

/// The time since this machine booted, including the time that it has slept.
pub fn since_boot() -> Duration {
    read_clock(libc::CLOCK_BOOTTIME)
}

fn read_clock(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec::default();
    // SAFETY: the pointer is valid. The C library is asked, as for `Instant`, so that the simulation can replace the
    // clocks.
    unsafe { libc::clock_gettime(clock, &mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
