//! Counts how often each kind of operation was done, and how long it took.
//!
//! A mount answers hundreds of thousands of requests a second from memory, on several threads. A counter that they
//! share would cost each request the transfer of a cache line between processors. So each thread has its own set of
//! counters, a *shard*, and a reader adds the shards up. Recording costs about 20 ns, on any number of threads, so
//! every operation is recorded.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The upper bounds of the buckets. One more bucket counts all slower operations.
const BOUNDS_US: [u64; 14] =
    [10, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 100_000, 500_000, 2_500_000, 10_000_000];
/// If there are more threads, several threads share a shard.
const SHARDS: usize = 16;

#[derive(Debug)]
pub struct Timings {
    /// A kind of operation is identified by its position in this list.
    names: &'static [&'static str],
    /// The counters of the first shard, one for each name, then those of the second shard, and so on.
    counters: Box<[Counters]>,
}

/// The counters of one kind in one shard. Processors fetch cache lines in pairs, and no two shards should share a pair.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Counters {
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    nanoseconds: AtomicU64,
}

const _: () = assert!(size_of::<Counters>() == 128);

/// An operation in progress. Dropping it records the operation.
pub struct Running<'t> {
    timings: &'t Timings,
    kind: usize,
    begun: Instant,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.timings.record(self.kind, self.begun.elapsed());
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram {
    /// For each bucket: its upper bound in seconds, and the number of its operations. The numbers are not cumulative.
    /// The last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
    pub count: u64,
    /// The total time of all operations.
    pub seconds: f64,
}

impl Timings {
    /// A kind with an empty name is counted, but not reported. Empty names fill the gaps if the numbers of the kinds
    /// are given, as those of FUSE requests are by the kernel.
    pub fn new(names: &'static [&'static str]) -> Timings {
        Timings { names, counters: std::iter::repeat_with(Counters::default).take(SHARDS * names.len()).collect() }
    }

    /// `kind` is the position of a name; any other number is ignored.
    pub fn record(&self, kind: usize, time: Duration) {
        let own_shard = self.counters.chunks(self.names.len()).nth(shard_of_thread());
        let Some(counters) = own_shard.and_then(|shard| shard.get(kind)) else { return };
        let nanoseconds = time.as_nanos() as u64;
        let bucket = BOUNDS_US.partition_point(|bound_us| bound_us * 1000 < nanoseconds);
        counters.buckets[bucket].fetch_add(1, Relaxed);
        counters.nanoseconds.fetch_add(nanoseconds, Relaxed);
    }

    pub fn begin(&self, kind: usize) -> Running<'_> {
        Running { timings: self, kind, begun: Instant::now() }
    }

    pub fn histograms(&self) -> impl Iterator<Item = (&'static str, Histogram)> {
        let named = self.names.iter().enumerate().filter(|(_, name)| !name.is_empty());
        named.map(|(kind, name)| (*name, self.histogram(kind)))
    }

    fn histogram(&self, kind: usize) -> Histogram {
        let mut counts = [0; BOUNDS_US.len() + 1];
        let mut nanoseconds = 0;
        for counters in self.counters.chunks(self.names.len()).map(|shard| &shard[kind]) {
            for (count, bucket) in counts.iter_mut().zip(&counters.buckets) {
                *count += bucket.load(Relaxed);
            }
            nanoseconds += counters.nanoseconds.load(Relaxed);
        }

        let bounds = BOUNDS_US.iter().map(|bound| *bound as f64 / 1e6).chain([f64::INFINITY]);
        let count = counts.iter().sum();
        Histogram { buckets: bounds.zip(counts).collect(), count, seconds: nanoseconds as f64 / 1e9 }
    }
}

fn shard_of_thread() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static OWN: usize = NEXT.fetch_add(1, Relaxed) % SHARDS;
    }
    OWN.with(|own| *own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operation_is_counted_once_whichever_thread_records_it() {
        let timings = Timings::new(&["read", "", "write"]);
        std::thread::scope(|scope| {
            for thread in 0..2 * SHARDS as u64 {
                let timings = &timings;
                scope.spawn(move || (0..1000).for_each(|_| timings.record(2, Duration::from_micros(10 + thread % 2))));
            }
        });
        timings.record(0, Duration::from_secs(30));
        timings.record(1, Duration::ZERO);
        timings.record(3, Duration::ZERO);
        let found: Vec<_> = timings.histograms().collect();
        let names: Vec<_> = found.iter().map(|(name, histogram)| (*name, histogram.count)).collect();
        assert_eq!(names, [("read", 1), ("write", 32_000)]);
        assert_eq!(found[0].1.buckets.last(), Some(&(f64::INFINITY, 1)));
        assert_eq!(found[1].1.buckets[..3], [(0.000_01, 16_000), (0.000_05, 16_000), (0.000_1, 0)]);
        assert!((found[1].1.seconds - 0.336).abs() < 1e-9);
    }
}
