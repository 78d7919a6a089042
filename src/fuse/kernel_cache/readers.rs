//! The threads that may be reading the cached pages of a file.
//!
//! Suppose that a file has 100 bytes, so that its cached page has zeros after byte 100. Another mount extends the file
//! to 200 bytes. This mount then has the kernel drop the page, and raise the size. But a reading thread takes two steps
//! in the kernel: it finds the page, and then checks the size. If the page is dropped and the size rises between these
//! steps, the thread still uses the old page, and returns 100 zeros that the file never had.
//!
//! The mount has no lock that keeps such a thread out, and gets no request from it. But the thread does not sleep
//! between its two steps. So after dropping the pages, the mount waits until `/proc` shows that each possible reader
//! has slept, or has run in user mode. Only then does the mount raise the size.
//!
//! Cost: the time in user mode proves progress only for a process with one thread. So if one of several threads
//! computes without sleeping, it delays one reply for as long as it computes, up to [`LATE_TIME`].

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
    /// Record that this thread uses the file now.
    pub fn note(&mut self, tid: u32, now: Instant) {
        if tid == UNKNOWN_THREAD {
            self.unknown = Some(now);
        } else {
            self.threads.retain(|(other, noted)| *other != tid && now < *noted + LATE_TIME);
            self.threads.push((tid, now));
        }
    }

    /// The readers other than the thread `tid`, which waits for a reply and so is not reading.
    ///
    /// The known threads stay recorded. The unknown ones are returned only once: after the pages are dropped, they must
    /// send another request before they read again, and that request records them anew.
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
        // A thread that sleeps now is not between the two steps, so only the threads that are awake need watching.
        let mut awake = Vec::from_iter(self.threads.iter().filter_map(|(tid, _)| Awake::of(*tid)));
        // The progress of unknown threads cannot be observed, so they get a fixed time.
        if self.unknown.is_some() {
            std::thread::sleep(PROCESS_TIME);
        }
        while !awake.is_empty() && begun.elapsed() < LATE_TIME {
            std::thread::sleep(POLL_PAUSE);
            // Keep the threads that have neither slept nor run in user mode since.
            awake.retain(Awake::may_be_stalled);
        }
    }
}
