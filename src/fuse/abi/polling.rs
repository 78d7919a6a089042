//! Polls the FUSE device, to save the wake-up of a thread for each request.
//!
//! The *readers* of the device sleep while there is no request. If the mount answers a request from memory, waking the
//! reader takes half of the request's time.
//!
//! A *streak* is a row of requests from one caller, each answered from memory. During a long streak, one reader polls
//! for the next request. If another reader slept at the device, the kernel would still wake it. So the other readers
//! stay *idle*: they wait on a condition variable.
//!
//! Polling does not always pay, for example on busy processors. So the mount keeps a *credit*: the time that polling
//! has saved, minus the time that it has wasted. When the credit is used up, polling pauses.

use crate::callers::UNKNOWN_THREAD;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

const STREAK_MIN: u32 = 32;
const POLL_TIME: Duration = Duration::from_micros(60);
/// If the streak does not grow for this time, the polling reader may be blocked, so idle readers return to the device.
const IDLE_TIME: Duration = Duration::from_millis(4);
/// The time of the wake-up that a successful poll has saved.
const SAVED: Duration = Duration::from_micros(15);
const CREDIT_MAX: Duration = Duration::from_millis(4);
/// If a poll wastes more time than the credit covers, polling pauses for this many times the excess. So the net waste
/// is at most one part in 50 of the time.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub struct Polling {
    device: OwnedFd,
    readers: usize,
    state: Mutex<PollingState>,
    streak_ended: Condvar,
}

#[derive(Default)]
struct PollingState {
    caller: u32,
    streak: u32,
    idle_readers: usize,
    credit: Duration,
    paused_until: Option<Instant>,
}

impl PollingState {
    fn is_paused(&self) -> bool {
        self.paused_until.is_some_and(|until| Instant::now() < until)
    }
}

impl Polling {
    pub fn new(device: OwnedFd, readers: usize) -> Polling {
        Polling { device, readers, state: Mutex::default(), streak_ended: Condvar::new() }
    }

    /// A reader calls this if it could not answer a request at once.
    pub fn break_streak(&self) {
        self.end_streak(&mut self.state.lock());
    }

    /// A reader calls this after it has answered a request, before it reads the device again. A request of
    /// [`UNKNOWN_THREAD`] continues any streak.
    pub fn count_and_poll(&self, caller: u32) {
        let mut state = self.state.lock();
        if caller != UNKNOWN_THREAD && caller != state.caller {
            state.caller = caller;
            return self.end_streak(&mut state);
        }

        state.streak = state.streak.wrapping_add(1);
        if state.streak < STREAK_MIN || state.is_paused() {
            return;
        }

        // Each reader becomes idle, except the last one, which polls.
        let is_last_reader = state.idle_readers + 1 >= self.readers;
        if !is_last_reader {
            self.stay_idle(&mut state);
            // A stalled streak must end too, so that all idle readers return to the device.
            return self.end_streak(&mut state);
        }
        drop(state);
        self.poll();
    }

    fn stay_idle(&self, state: &mut MutexGuard<'_, PollingState>) {
        state.idle_readers += 1;
        let mut streak_before_wait = None;
        while state.streak >= STREAK_MIN && Some(state.streak) != streak_before_wait {
            streak_before_wait = Some(state.streak);
            self.streak_ended.wait_for(state, IDLE_TIME);
        }
        state.idle_readers -= 1;
    }

    fn poll(&self) {
        let begun = Instant::now();
        let mut device = libc::pollfd { fd: self.device.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: the pointer is valid for one element.
        while unsafe { libc::poll(&mut device, 1, 0) } == 0 && begun.elapsed() < POLL_TIME {
            // The caller may need this very processor to send its next request.
            std::thread::yield_now();
        }

        let took = begun.elapsed();
        let mut state = self.state.lock();
        let was_successful = took < POLL_TIME;
        if was_successful {
            state.credit = CREDIT_MAX.min(state.credit + SAVED);
        } else if let Some(left) = state.credit.checked_sub(took) {
            state.credit = left;
        } else {
            let excess = took - state.credit;
            state.credit = Duration::ZERO;
            state.paused_until = Some(Instant::now() + PAUSE_MAX.min(excess * PAUSE_FACTOR));
            self.end_streak(&mut state);
        }
    }

    fn end_streak(&self, state: &mut PollingState) {
        state.streak = 0;
        self.streak_ended.notify_all();
    }
}
