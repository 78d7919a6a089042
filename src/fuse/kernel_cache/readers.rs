//! The threads that may be reading the cached pages of a file.
//!
//! Suppose that a file has 100 bytes, so that its cached page has zeros after byte 100. Another mount extends the file
//! to 200 bytes. This mount then has the kernel drop the page, and raise the size. But a thread that reads first finds
//! the page, and then checks the size. If the page is dropped and the size rises in between, the thread still uses the
//! page, and returns 100 zeros that the file never had.
//!
//! No lock keeps such a thread out, and it sends no request afterwards. But it does not sleep between its two steps. So
//! after dropping the pages, the mount waits until each reader has slept or has left the kernel. Only then does it
//! raise the size.
//!
//! Cost: a thread that only computes cannot prove its progress if its process has other threads. It delays one reply
//! for as long as it computes, up to [`LATE_TIME`].

use super::times::{LATE_TIME, PROCESS_TIME};
use crate::callers::UNKNOWN_THREAD;
use crate::callers::threads::Awake;
use std::time::{Duration, Instant};

const POLL_PAUSE: Duration = Duration::from_micros(100);

/// The threads that have used a file. Each counts as a reader for [`LATE_TIME`] afterwards.
#[derive(Clone, Default)]
pub struct Readers {
    /// The id of each thread, and when it has last used the file.
    threads: Vec<(u32, Instant)>,
    /// When threads that this mount cannot identify have last used the file.
    unknown: Option<Instant>,
}

impl Readers {
    pub fn note(&mut self, tid: u32, now: Instant) {
        if tid == UNKNOWN_THREAD {
            self.unknown = Some(now);
        } else {
            self.threads.retain(|(other, noted)| *other != tid && now < *noted + LATE_TIME);
            self.threads.push((tid, now));
        }
    }

    /// The readers for which this thread must wait. The unknown readers are returned only once: they must send another
    /// request before they read again, which records them anew.
    pub fn take_others(&mut self, tid: u32) -> Readers {
        let now = Instant::now();
        self.threads.retain(|(_, noted)| now < *noted + LATE_TIME);
        let threads = self.threads.iter().copied().filter(|(other, _)| *other != tid).collect();
        let unknown = self.unknown.take().filter(|noted| now < *noted + LATE_TIME);
        Readers { threads, unknown }
    }

    /// Block until no reader can still use a page that was dropped before this call, for [`LATE_TIME`] at most.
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
