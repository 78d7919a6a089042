//! The time since the boot, and whether the machine has slept. The monotonic clock, which measures leases, stands still
//! during sleep.

use crate::bugs::{self, Bug};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// A machine that sleeps does so for longer.
const SLEEP_MIN: Duration = Duration::from_millis(10);

/// The time that this machine has slept since it booted, and when it last woke up, as far as this process has noticed.
#[derive(Debug, Default)]
pub struct Awake {
    seen: Mutex<(Duration, Option<Instant>)>,
}

impl Awake {
    pub fn new() -> Awake {
        Awake { seen: Mutex::new((slept(), None)) }
    }

    /// Whether the machine has been awake since this time.
    pub fn since(&self, start: Instant) -> bool {
        let (slept, mut seen) = (slept(), self.seen.lock());
        if slept > seen.0 + SLEEP_MIN && !bugs::is_enabled(Bug::LeaseOutlastsSleep) {
            *seen = (slept, Some(Instant::now()));
        }
        seen.1.is_none_or(|woke| start > woke)
    }
}

/// The time that this machine has slept since it booted. If the process is interrupted in between, the result is too
/// small.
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
