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

#[derive(Debug, Serialize)]
pub struct OperationRates {
    pub name: &'static str,
    pub unit: &'static str,
    /// The rate in each directory, in the order of [`Report::directories`].
    pub per_second: Vec<f64>,
}

#[derive(Debug, Serialize)]
pub struct Hardware {
    /// The time of a synced write of 4 KiB.
    pub disk_sync_ms: Option<f64>,
    pub round_trip_ms: BTreeMap<NodeId, f64>,
    pub floor: Option<Floor>,
}

/// The result of measuring the [floor](super::floor).
#[derive(Debug, Serialize)]
pub struct Floor {
    pub nodes: usize,
    pub ms: f64,
}

pub fn text(report: &Report, directories: &[PathBuf]) -> String {
    // `columns` leaves out a second column that has only dashes.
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

/// Formats a rate with at least three digits: `9.50`, `12.3`, `999`, `1,000`.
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
