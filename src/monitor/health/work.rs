//! How many changes and reads a node answers, and how fast. This comes from its metrics: two samples give a rate.
//!
//! What mounts answer from their own memory is not counted: no node hears of it.

use serde::Serialize;
use std::ops::AddAssign;
use std::time::Duration;

const DURATION: &str = "keelfs_request_duration_seconds";
/// The types of requests from clients that change the tree, and those that read it.
const CHANGES: [&str; 1] = ["submit"];
const READS: [&str; 4] = ["run_query", "read_file", "leased_query", "leased_read"];

/// What a node has answered since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Work {
    changes: Total,
    reads: Total,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Total {
    count: f64,
    seconds: f64,
    bytes: f64,
}

/// What was answered between two samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Rates {
    pub changes: Rate,
    pub reads: Rate,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Rate {
    pub per_second: f64,
    /// The average time of an answer, in milliseconds. `None`: there was none.
    pub milliseconds: Option<f64>,
    /// Of the data of files.
    pub bytes_per_second: f64,
}

impl Work {
    /// From metrics in the text format of Prometheus.
    pub fn parse(metrics: &str) -> Work {
        let total = |types: &[&str], bytes| {
            let sum = |part| {
                types.iter().filter_map(move |of| value(metrics, &format!("{DURATION}_{part}{{type=\"{of}\"}}")))
            };
            Total { count: sum("count").sum(), seconds: sum("sum").sum(), bytes: value(metrics, bytes).unwrap_or(0.0) }
        };
        Work { changes: total(&CHANGES, "keelfs_written_bytes_total"), reads: total(&READS, "keelfs_read_bytes_total") }
    }

    /// The rates since an earlier sample. `None`: the node has restarted meanwhile.
    pub fn since(&self, earlier: &Work, elapsed: Duration) -> Option<Rates> {
        Some(Rates {
            changes: self.changes.since(&earlier.changes, elapsed)?,
            reads: self.reads.since(&earlier.reads, elapsed)?,
        })
    }
}

impl Total {
    fn since(&self, earlier: &Total, elapsed: Duration) -> Option<Rate> {
        let (count, seconds) = (self.count - earlier.count, self.seconds - earlier.seconds);
        let milliseconds = (count > 0.0).then_some(1000.0 * seconds / count);
        let (per_second, bytes_per_second) =
            (count / elapsed.as_secs_f64(), (self.bytes - earlier.bytes) / elapsed.as_secs_f64());
        (count >= 0.0).then_some(Rate { per_second, milliseconds, bytes_per_second })
    }
}

impl AddAssign for Rates {
    fn add_assign(&mut self, other: Rates) {
        self.changes += other.changes;
        self.reads += other.reads;
    }
}

impl AddAssign for Rate {
    fn add_assign(&mut self, other: Rate) {
        let time = |rate: &Rate| rate.milliseconds.unwrap_or(0.0) * rate.per_second;
        let (time, per_second) = (time(self) + time(&other), self.per_second + other.per_second);
        let bytes_per_second = self.bytes_per_second + other.bytes_per_second;
        *self = Rate { per_second, milliseconds: (per_second > 0.0).then(|| time / per_second), bytes_per_second };
    }
}

/// The value of the series with this name and these labels.
pub fn value(metrics: &str, series: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.trim().parse().ok())
}
