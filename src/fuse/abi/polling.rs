//! Half of the time of a request is the wake-up of the thread that reads it. So while one program sends requests without
//! a pause, one thread polls for the next one, and the others stay away from the device: the kernel would wake them.
//!
//! Polling ends when a second program appears, and pauses when it does not pay, as on busy processors.

use parking_lot::{Condvar, Mutex};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

/// So many requests in a row of one program, each answered from memory, begin the polling.
const STREAK: u32 = 32;
const POLL_TIME: Duration = Duration::from_micros(60);
/// The other threads return if no request has ended for so long. The polling one may be blocked.
const IDLE_TIME: Duration = Duration::from_millis(4);
/// What a poll saves if it finds a request, and the most that counts of earlier savings.
const SAVED: Duration = Duration::from_micros(15);
const CREDIT_MAX: Duration = Duration::from_millis(4);
/// A loss pauses the polling for so many times its length, so it costs 2 % at most.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub struct Polling {
    device: OwnedFd,
    threads: usize,
    state: Mutex<PollingState>,
    ended: Condvar,
}

#[derive(Default)]
struct PollingState {
    caller: u32,
    streak: u32,
    idle_threads: usize,
    credit: Duration,
    paused_until: Option<Instant>,
}

impl Polling {
    pub fn new(device: OwnedFd, threads: usize) -> Polling {
        Polling { device, threads, state: Mutex::default(), ended: Condvar::new() }
    }

    /// Call this before a thread reads the device again. `caller`: 0 if the kernel has sent the request by itself.
    pub fn after_request(&self, caller: u32, is_answered: bool) {
        let mut state = self.state.lock();
        if !is_answered || caller != 0 && std::mem::replace(&mut state.caller, caller) != caller {
            return self.end(&mut state);
        }
        state.streak = state.streak.wrapping_add(1);
        if state.streak < STREAK || state.paused_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        if state.idle_threads + 1 < self.threads {
            state.idle_threads += 1;
            let mut seen = 0;
            while state.streak >= STREAK && std::mem::replace(&mut seen, state.streak) != state.streak {
                self.ended.wait_for(&mut state, IDLE_TIME);
            }
            state.idle_threads -= 1;
            return self.end(&mut state);
        }
        drop(state);
        self.poll();
    }

    fn poll(&self) {
        let (begun, mut device) =
            (Instant::now(), libc::pollfd { fd: self.device.as_raw_fd(), events: libc::POLLIN, revents: 0 });
        // SAFETY: the pointer is valid for one element.
        while unsafe { libc::poll(&mut device, 1, 0) } == 0 && begun.elapsed() < POLL_TIME {
            // The program may wait for this processor.
            std::thread::yield_now();
        }
        let (took, mut state) = (begun.elapsed(), self.state.lock());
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
