//! Remembers the threads whose write has just failed, because the kernel may then truncate the file on their behalf.

use crate::kernel_cache::expiring::Expiring;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The truncation follows as soon as the thread runs again.
const REMEMBERED_TIME: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Writer {
    pub tid: u32,
    pub handle: u64,
}

#[derive(Default)]
pub struct FailedWrites(Mutex<Expiring<Writer, ()>>);

impl FailedWrites {
    pub fn insert(&self, writer: Writer) {
        self.0.lock().insert(writer, (), Instant::now() + REMEMBERED_TIME);
    }

    pub fn take(&self, writer: Writer) -> bool {
        self.0.lock().remove(&writer).is_some()
    }
}
