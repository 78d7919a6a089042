//! The results of `keelfs bench`, and their form as text.

use super::operations::DURABLE_CHANGE;
use crate::cli::output::{columns, for_stdout};
use keelfs_net::NodeId;
use serde::Serialize;
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// Where the local disk is measured. `/tmp` would not do, because it is often in memory; `/var/tmp` is not (hier(7)).
pub const DISK: &str = "/var/tmp";

#[derive(Debug, Serialize)]
pub struct Report {
    pub directories: Vec<String>,
    pub operations: Vec<OperationRates>,
    pub machine: Hardware,
}

/// The result of one operation.
#[derive(Debug, Serialize)]
pub struct OperationRates {
    pub name: &'static str,
    /// What is counted.
    pub unit: &'static str,
    /// The rate in each directory, in the order of [`Report::directories`].
    pub per_second: Vec<f64>,
}

/// The times of this machine's disk and network, which limit how fast any replicated file system can be on it.
#[derive(Debug, Serialize)]
pub struct Hardware {
    /// The time of a synced write of 4 KiB. `None`: it could not be measured in [`DISK`].
    pub disk_sync_ms: Option<f64>,
    /// The time of a request to each node. Empty if no cluster was found.
    pub round_trip_ms: BTreeMap<NodeId, f64>,
    /// `None`: the floor could not be measured in [`DISK`].
    pub floor: Option<Floor>,
}

/// The *floor*: the least time that a durable change can take in a cluster of `nodes` nodes that all run on this
/// machine. It is measured with a [bare model of replication](super::floor), without keelfs.
#[derive(Debug, Serialize)]
pub struct Floor {
    pub nodes: usize,
    pub ms: f64,
}

/// A table of the rates in one or two directories, followed by the times of the hardware.
pub fn text(report: &Report, directories: &[PathBuf]) -> String {
    // Each directory has a column, headed by its path. Without a second directory, the second column has only dashes,
    // and `columns` leaves it out.
    let heads =
        [0, 1].map(|column| directories.get(column).map_or("-".into(), |path| for_stdout(path.as_os_str().as_bytes())));
    let rows = report.operations.iter().map(|operation| {
        let rate = |column: usize| operation.per_second.get(column).map_or("-".into(), |rate| number(*rate));
        [operation.name.to_string(), format!("{}/s", operation.unit), rate(0), rate(1)]
    });
    let table = columns(["OPERATION", "", &heads[0], &heads[1]], rows.collect());

    let mut lines = vec![table, String::new()];
    if let Some(ms) = report.machine.disk_sync_ms {
        lines.push(format!("This machine's disk needs {ms:.2} ms to sync a write ({DISK})."));
    }
    for (node, ms) in &report.machine.round_trip_ms {
        lines.push(format!("Node {node} answers a request in {ms:.2} ms."));
    }
    if !report.machine.round_trip_ms.is_empty() {
        lines.push("A change waits for at least one sync and two requests in sequence.".into());
    }

    // Compare the time of a durable change in the first directory with the floor.
    let change = report.operations.iter().find(|operation| operation.name == DURABLE_CHANGE);
    if let (Some(Floor { nodes, ms }), Some(change)) = (&report.machine.floor, change) {
        let change_ms = 1000.0 / change.per_second[0];
        let unit = if *nodes == 1 { "node" } else { "nodes" };
        lines.push(format!("The floor of a durable change, with {nodes} {unit} on this machine, is {ms:.2} ms."));
        // A directory that is faster than the floor is not replicated, so a factor would mean nothing.
        let factor = if change_ms >= *ms { format!(": {:.1} times the floor", change_ms / ms) } else { String::new() };
        lines.push(format!("In {}, it takes {change_ms:.2} ms{factor}.", heads[0]));
    }
    lines.join("\n")
}

/// Formats a rate with commas between the thousands. A rate below 100 gets decimals, so that three digits are shown:
/// `9.50`, `12.3`, `999`, `1,000`.
pub fn number(value: f64) -> String {
    let decimals = match value {
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    let text = format!("{value:.decimals$}");
    let (integer, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
    let groups: Vec<&str> =
        integer.as_bytes().rchunks(3).rev().filter_map(|group| std::str::from_utf8(group).ok()).collect();
    groups.join(",") + fraction
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_readable() {
        let texts = [0.123, 9.5, 12.34, 999.4, 1000.0, 1_234_567.8].map(number);
        assert_eq!(texts, ["0.12", "9.50", "12.3", "999", "1,000", "1,234,568"]);
    }
}
