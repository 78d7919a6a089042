//! Polls the FUSE device, to save the wake-up of a thread for each request.
//!
//! Several *reader* threads of the mount read requests from the device, and sleep while there is none. If the mount
//! answers a request from memory, waking the reader takes half of the request's time.
//!
//! So the mount looks for a *streak*: requests in a row from one calling thread, each answered from memory. During a
//! long streak, one reader polls for the next request instead of sleeping. If another reader slept at the device, the
//! kernel would still wake that reader for each request, and nothing would be saved. So the other readers stay *idle*:
//! they wait on a condition variable. The streak ends with a request of another caller, or with a request that cannot
//! be answered at once.
//!
//! Polling does not always pay, for example on busy processors. So the mount keeps a *credit* of time: each poll that
//! finds a request adds to the credit, and each poll in vain subtracts its duration. When the credit is used up,
//! polling pauses.

use crate::callers::UNKNOWN_THREAD;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

/// Polling begins when a streak has this many requests.
const STREAK_MIN: u32 = 32;
/// How long a reader polls for one request.
const POLL_TIME: Duration = Duration::from_micros(60);
/// If the streak does not grow for this time, the polling reader may be blocked, so idle readers return to the device.
const IDLE_TIME: Duration = Duration::from_millis(4);
/// The credit for a poll that finds a request: the time of the wake-up that the poll has saved.
const SAVED: Duration = Duration::from_micros(15);
/// The credit grows no further than this.
const CREDIT_MAX: Duration = Duration::from_millis(4);
/// If a poll wastes more time than the credit covers, polling pauses for this many times the excess. So the net waste
/// is at most one part in 50 of the time.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Decides for the readers of one mount which of them polls, and when.
pub struct Polling {
    device: OwnedFd,
    /// The number of readers.
    readers: usize,
    state: Mutex<PollingState>,
    /// Wakes the idle readers.
    streak_ended: Condvar,
}

#[derive(Default)]
struct PollingState {
    /// The id of the calling thread whose requests form the streak.
    caller: u32,
    /// The number of requests in the streak.
    streak: u32,
    idle_readers: usize,
    /// The time that polling has saved, minus the time that it has wasted.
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

    /// Count a request that is already answered. During a long streak, then poll for the next request, or keep this
    /// reader idle. A reader calls this before it reads the device again.
    ///
    /// `caller` is the thread that has sent the request. It is [`UNKNOWN_THREAD`] if the kernel has sent the request by
    /// itself, and such a request continues any streak.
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

        // The readers get here one after the other. Each becomes idle, except the last one, which polls.
        let is_last_reader = state.idle_readers + 1 >= self.readers;
        if !is_last_reader {
            self.stay_idle(&mut state);
            // Either the streak has ended, or it has stalled because the polling reader may be blocked. A stalled
            // streak must end too, so that all idle readers return to the device.
            return self.end_streak(&mut state);
        }
        drop(state);
        self.poll();
    }

    /// Wait until the streak has ended, or has not grown for [`IDLE_TIME`].
    fn stay_idle(&self, state: &mut MutexGuard<'_, PollingState>) {
        state.idle_readers += 1;
        let mut streak_before_wait = None;
        while state.streak >= STREAK_MIN && Some(state.streak) != streak_before_wait {
            streak_before_wait = Some(state.streak);
            self.streak_ended.wait_for(state, IDLE_TIME);
        }
        state.idle_readers -= 1;
    }

    /// Poll until the device has a request, for [`POLL_TIME`] at most. Then update the credit.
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
        // A poll that has used up its time counts as in vain, even if it has found a request in the end.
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
