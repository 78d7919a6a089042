//! The threads that may be reading the cached pages of a file.
//!
//! A reader finds a page first, and looks at the size of the file next. It keeps a page that is dropped in between. If
//! the size has risen by then, it returns the zeros after the former end. No lock keeps it out, and it sends no request
//! afterwards. But it does not sleep in between. So a thread that has slept or left the kernel since has no dropped
//! page.
//!
//! Cost: a thread that only computes cannot prove that if its process has other threads. It delays one reply for as long
//! as it computes, up to [`LATE_TIME`].

use super::times::{LATE_TIME, PROCESS_TIME};
use crate::callers::threads::Awake;
use std::time::{Duration, Instant};

const POLL_PAUSE: Duration = Duration::from_micros(100);

/// Each counts for [`LATE_TIME`] after it was noted.
#[derive(Clone, Default)]
pub struct Readers {
    threads: Vec<(u32, Instant)>,
    /// Threads that this mount cannot name.
    unknown: Option<Instant>,
}

impl Readers {
    /// `tid` is 0 for unknown threads.
    pub fn note(&mut self, tid: u32, now: Instant) {
        if tid == 0 {
            self.unknown = Some(now);
        } else {
            self.threads.retain(|(other, noted)| *other != tid && now < *noted + LATE_TIME);
            self.threads.push((tid, now));
        }
    }

    /// Those for which this thread must wait. The unknown ones count only once: they will ask again.
    pub fn take_others(&mut self, tid: u32) -> Readers {
        let now = Instant::now();
        self.threads.retain(|(_, noted)| now < *noted + LATE_TIME);
        let threads = self.threads.iter().copied().filter(|(other, _)| *other != tid).collect();
        Readers { threads, unknown: self.unknown.take().filter(|noted| now < *noted + LATE_TIME) }
    }

    /// Block until none of them has a page that was dropped before, for [`LATE_TIME`] at most.
    pub fn wait(self) {
        let begun = Instant::now();
        let mut awake = Vec::from_iter(self.threads.iter().filter_map(|(tid, _)| Awake::of(*tid)));
        if self.unknown.is_some() {
            std::thread::sleep(PROCESS_TIME);
        }
        while !awake.is_empty() && begun.elapsed() < LATE_TIME {
            std::thread::sleep(POLL_PAUSE);
            awake.retain(Awake::may_be_stalled);
        }
    }
}
