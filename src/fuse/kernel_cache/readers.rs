//! The threads that may be reading the cached pages of a file.
//!
//! Suppose that a file has 100 bytes, so that its cached page has zeros after byte 100. Another mount extends the file
//! to 200 bytes. This mount then has the kernel drop the page, and raise the size. But a reading thread takes two steps
//! in the kernel: it finds the page, and then checks the size. If the page is dropped and the size rises between these
//! steps, the thread returns 100 zeros that the file never had.
//!
//! The mount has no lock that keeps such a thread out. But a thread that has slept or has returned to user mode is
//! certainly past both steps. So after dropping the pages, the mount waits for that of each possible reader, and only
//! then raises the size.
//!
//! A thread usually asks for the file's attributes before it reads, which identifies it. But while the kernel may cache
//! the attributes, any thread can read without a request. Such readers are *unknown*, as are the threads that the mount
//! cannot identify.
//!
//! Cost: in a process with several threads, the mount must wait until the reader sleeps. If that reader only computes,
//! the reply with the new size is delayed, by [`LATE_TIME`] at most.

use super::times::{LATE_TIME, PROCESS_TIME};
use crate::callers::UNKNOWN_THREAD;
use crate::callers::threads::Awake;
use std::time::{Duration, Instant};

const POLL_PAUSE: Duration = Duration::from_micros(100);

/// The kernel does not say when a read of cached pages has ended, so each thread counts as a reader for [`LATE_TIME`]
/// after its use of the file.
#[derive(Clone, Default)]
pub struct Readers {
    threads: Vec<(u32, Instant)>,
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

    /// The readers to wait for, now that the pages are dropped. The thread `tid` waits for the mount's reply, and so is
    /// not reading.
    ///
    /// This removes the record of unknown readers, because each wait for them costs a fixed time. They must send a
    /// request before they read again, and that request records them anew.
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
        // A thread that sleeps now is not between the two steps.
        let mut awake = Vec::from_iter(self.threads.iter().filter_map(|(tid, _)| Awake::of(*tid)));
        // The progress of unknown threads cannot be observed, so they get a fixed time.
        if self.unknown.is_some() {
            std::thread::sleep(PROCESS_TIME);
        }
        while !awake.is_empty() && begun.elapsed() < LATE_TIME {
            std::thread::sleep(POLL_PAUSE);
            awake.retain(Awake::may_be_stalled);
        }
    }
}
