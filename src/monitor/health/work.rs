//! How many changes and reads a node answers, and how fast.
//!
//! Reads that a mount answers from its cache reach no node, and so are not counted.

use super::series::{value, with_label};
use crate::{label, names};
use serde::Serialize;
use std::ops::AddAssign;
use std::time::Duration;

/// Values of the label [`label::TYPE`]: the names of requests in snake case.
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
    /// The average time of an answer. `None`: there was none.
    pub milliseconds: Option<f64>,
    /// The data of files in the requests and their answers.
    pub bytes_per_second: f64,
}

impl Work {
    pub fn parse(metrics: &str) -> Work {
        Work {
            changes: Total::parse(metrics, &CHANGES, names::WRITTEN_BYTES),
            reads: Total::parse(metrics, &READS, names::READ_BYTES),
        }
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
    fn parse(metrics: &str, types: &[&str], bytes_counter: &str) -> Total {
        let sum_of = |suffix| {
            let name = format!("{}_{suffix}", names::REQUEST_DURATION_SECONDS);
            types.iter().filter_map(|request_type| value(metrics, &with_label(&name, label::TYPE, request_type))).sum()
        };
        let bytes = value(metrics, &format!("{bytes_counter}_total")).unwrap_or(0.0);
        Total { count: sum_of("count"), seconds: sum_of("sum"), bytes }
    }

    fn since(&self, earlier: &Total, elapsed: Duration) -> Option<Rate> {
        let count = self.count - earlier.count;
        let seconds = self.seconds - earlier.seconds;
        let bytes = self.bytes - earlier.bytes;
        let rate = Rate {
            per_second: count / elapsed.as_secs_f64(),
            milliseconds: (count > 0.0).then_some(1000.0 * seconds / count),
            bytes_per_second: bytes / elapsed.as_secs_f64(),
        };
        (count >= 0.0).then_some(rate)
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
        let weighted = |rate: &Rate| rate.milliseconds.unwrap_or(0.0) * rate.per_second;
        let weighted_sum = weighted(self) + weighted(&other);
        self.per_second += other.per_second;
        self.bytes_per_second += other.bytes_per_second;
        self.milliseconds = (self.per_second > 0.0).then(|| weighted_sum / self.per_second);
    }
}
