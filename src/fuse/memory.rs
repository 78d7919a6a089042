//! Keeps the process of a mount within the memory that the manual promises: 1.25 times the mount option `memory=`, plus
//! 128 MiB.
//!
//! The proxy's cache limits its answers to `memory=`, but the process also has:
//!
//! * the gaps that small answers have left in the heap, in which no piece of a large file fits;
//! * the cache's table, which never shrinks;
//! * a record of each inode that the kernel knows.
//!
//! The size of the gaps depends on the allocator, and on the order of the requests. So the mount measures its process.
//! At the limit, it returns free pages to the system, and shrinks the cache.
//!
//! Cost: returning the pages pauses the mount, for about 30 ms with the default `memory=`.

use crate::files::page_bytes;
use crate::mounted::Mounted;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The part of the promised 128 MiB that the heap may use. The rest is for the program's code, and for the growth
/// between two measurements.
const FIXED_BYTES: u64 = 80 << 20;
/// What the mount needs for an inode that the kernel knows.
const INODE_BYTES: u64 = 700;
/// The cache shrinks by at least `memory=` divided by this number at a time.
const SHRINK_STEPS: u64 = 32;
const MEASURE_INTERVAL: Duration = Duration::from_millis(5);
/// The cache may grow again only this long after its limit was last set.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60);

pub struct MemoryLimit {
    /// The mount option `memory`.
    cache_bytes_max: u64,
    state: Mutex<LimitState>,
}

struct LimitState {
    /// The present limit of the cache.
    cache_bytes: u64,
    measured: Instant,
    adjusted: Instant,
}

enum Adjustment {
    Shrink,
    Grow,
}

impl MemoryLimit {
    pub fn new(cache_bytes_max: u64) -> MemoryLimit {
        let now = Instant::now();
        let state = LimitState { cache_bytes: cache_bytes_max, measured: now, adjusted: now };
        MemoryLimit { cache_bytes_max, state: Mutex::new(state) }
    }

    /// Call this after each request; no timer is needed, because an idle mount does not grow. The call may block, so
    /// make it on a thread that the runtime's tasks do not need.
    pub fn enforce(&self, mounted: &Mounted) {
        let Some(mut state) = self.state.try_lock() else { return };
        let now = Instant::now();
        if now < state.measured + MEASURE_INTERVAL {
            return;
        }
        state.measured = now;

        let process_limit = self.process_bytes_max(mounted);
        let Some(adjustment) = self.due_adjustment(&state, process_limit, now) else { return };

        // Free pages must not count against the cache.
        return_free_pages();
        let fitting = self.fitting_cache_bytes(state.cache_bytes, process_limit);
        match adjustment {
            Adjustment::Shrink => {
                // Shrink by one step even if returning the pages was enough. Programs that keep reading would otherwise
                // reach the limit again at once.
                let one_step_smaller = state.cache_bytes - self.cache_bytes_max / SHRINK_STEPS;
                state.cache_bytes = fitting.min(one_step_smaller).max(self.cache_bytes_min());
                mounted.proxy.resize_cache(state.cache_bytes);
                return_free_pages();
            }
            Adjustment::Grow => {
                state.cache_bytes = fitting.max(state.cache_bytes).min(self.cache_bytes_max);
                mounted.proxy.resize_cache(state.cache_bytes);
            }
        }
        state.adjusted = now;
    }

    fn due_adjustment(&self, state: &LimitState, process_limit: u64, now: Instant) -> Option<Adjustment> {
        let can_shrink = state.cache_bytes > self.cache_bytes_min();
        let can_grow = state.cache_bytes < self.cache_bytes_max;
        if can_shrink && resident_bytes() > process_limit {
            Some(Adjustment::Shrink)
        } else if can_grow && now >= state.adjusted + REVIEW_INTERVAL {
            Some(Adjustment::Grow)
        } else {
            None
        }
    }

    /// The mount allows a number of inodes in proportion to `memory=`, and asks the kernel to forget the excess. Before
    /// Linux 6.18 it cannot ask, and no shrinking of the cache may make up for the excess. So the memory for the excess
    /// is added to the limit.
    fn process_bytes_max(&self, mounted: &Mounted) -> u64 {
        let excess_inodes = mounted.files.handles().excess_inodes() as u64;
        let beside_cache = self.cache_bytes_max / 4 + FIXED_BYTES + excess_inodes * INODE_BYTES;
        self.cache_bytes_max.saturating_add(beside_cache)
    }

    /// The size of the cache with which the process stays an eighth of `memory=` below `process_limit`. Without that
    /// distance, each further read would reach the limit again.
    fn fitting_cache_bytes(&self, cache_bytes: u64, process_limit: u64) -> u64 {
        let target = process_limit - self.cache_bytes_max / 8;
        cache_bytes.saturating_add(target).saturating_sub(resident_bytes())
    }

    /// Reading ahead needs this much.
    fn cache_bytes_min(&self) -> u64 {
        self.cache_bytes_max / 4
    }
}

/// The resident memory of this process, without mapped files. Without `/proc` the result is 0, so the cache never
/// shrinks.
fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: Vec<u64> = statm.split_whitespace().flat_map(str::parse).collect();
    let [_, resident, of_files, ..] = pages[..] else { return 0 };
    resident.saturating_sub(of_files) * page_bytes() as u64
}

/// By itself, glibc returns free pages only at the top of a heap.
fn return_free_pages() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the call has no preconditions.
    unsafe {
        libc::malloc_trim(0);
    }
}
