//! Polls the FUSE device, to save the wake-up of a thread for each request.
//!
//! Several threads read requests from the device, and sleep while there is none. For a request that the mount answers
//! from memory, the wake-up takes half of the time. So while one program sends such requests without a pause, one
//! thread polls for the next request. The other threads stay idle, away from the device, because the kernel would wake
//! them.
//!
//! Polling ends when a second program appears. It also pauses when it does not pay, as on busy processors: each poll
//! that finds a request earns a credit, and each poll in vain costs its duration.

use crate::callers::UNKNOWN_THREAD;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

/// So many requests in a row of one program, each answered from memory, begin the polling.
const STREAK: u32 = 32;
/// How long a thread polls for one request.
const POLL_TIME: Duration = Duration::from_micros(60);
/// The idle threads return to the device if no request has ended for so long, because the polling one may be blocked.
const IDLE_TIME: Duration = Duration::from_millis(4);
/// What a poll saves if it finds a request, and the most that counts of earlier savings.
const SAVED: Duration = Duration::from_micros(15);
const CREDIT_MAX: Duration = Duration::from_millis(4);
/// A loss beyond the credit pauses the polling for so many times its length, so polling costs 2 % at most.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub struct Polling {
    device: OwnedFd,
    /// The number of threads that read requests.
    threads: usize,
    state: Mutex<PollingState>,
    /// Wakes the idle threads.
    ended: Condvar,
}

#[derive(Default)]
struct PollingState {
    /// The thread that has sent the latest requests.
    caller: u32,
    /// How many of its requests in a row were answered from memory.
    streak: u32,
    idle_threads: usize,
    /// The time that polling has saved so far.
    credit: Duration,
    paused_until: Option<Instant>,
}

impl Polling {
    pub fn new(device: OwnedFd, threads: usize) -> Polling {
        Polling { device, threads, state: Mutex::default(), ended: Condvar::new() }
    }

    /// Call this before a thread reads the device again. The call may poll, or keep the thread idle.
    ///
    /// `caller`: [`UNKNOWN_THREAD`] if the kernel has sent the request by itself. `is_answered`: the reply is sent.
    pub fn after_request(&self, caller: u32, is_answered: bool) {
        let mut state = self.state.lock();
        if !is_answered {
            return self.end(&mut state);
        }
        if caller != UNKNOWN_THREAD && caller != state.caller {
            state.caller = caller;
            return self.end(&mut state);
        }

        state.streak = state.streak.wrapping_add(1);
        if state.streak < STREAK || state.paused_until.is_some_and(|until| Instant::now() < until) {
            return;
        }

        // All threads but the last become idle. The last one polls.
        if state.idle_threads + 1 < self.threads {
            self.stay_idle(&mut state);
            return self.end(&mut state);
        }
        drop(state);
        self.poll();
    }

    /// Wait until the streak has ended, or has not grown for [`IDLE_TIME`].
    fn stay_idle(&self, state: &mut MutexGuard<'_, PollingState>) {
        state.idle_threads += 1;
        let mut last_streak = 0;
        while state.streak >= STREAK && state.streak != last_streak {
            last_streak = state.streak;
            self.ended.wait_for(state, IDLE_TIME);
        }
        state.idle_threads -= 1;
    }

    /// Poll until the device has a request, for [`POLL_TIME`] at most, and account for the time.
    fn poll(&self) {
        let begun = Instant::now();
        let mut device = libc::pollfd { fd: self.device.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: the pointer is valid for one element.
        while unsafe { libc::poll(&mut device, 1, 0) } == 0 && begun.elapsed() < POLL_TIME {
            // The program may wait for this processor.
            std::thread::yield_now();
        }

        let took = begun.elapsed();
        let mut state = self.state.lock();
        if took < POLL_TIME {
            state.credit = CREDIT_MAX.min(state.credit + SAVED);
        } else if let Some(left) = state.credit.checked_sub(took) {
            state.credit = left;
        } else {
            let loss = took - std::mem::take(&mut state.credit);
            state.paused_until = Some(Instant::now() + PAUSE_MAX.min(loss * PAUSE_FACTOR));
            self.end(&mut state);
        }
    }

    fn end(&self, state: &mut PollingState) {
        state.streak = 0;
        self.ended.notify_all();
    }
}
