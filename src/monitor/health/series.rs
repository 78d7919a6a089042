//! Reads values from metrics in the text format of Prometheus.
//!
//! Each line has one *series*, which is a name with its labels, and then the value:
//!
//! ```text
//! keelfs_sessions 4
//! keelfs_member_ready{member="2"} 1
//! ```
//!
//! A node of an earlier release lacks the newer series, so every value may be missing.

use crate::label;
use keelfs_net::NodeId;
use std::collections::BTreeMap;

pub fn value(metrics: &str, series: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.trim().parse().ok())
}

pub fn number(metrics: &str, series: &str) -> Option<u64> {
    value(metrics, series).map(|value| value as u64)
}

pub fn of_member(metrics: &str, name: &str, member: NodeId) -> Option<u64> {
    number(metrics, &with_label(name, label::MEMBER, member))
}

pub fn by_member(metrics: &str, name: &str) -> BTreeMap<NodeId, u64> {
    let all = labelled(metrics, name, label::MEMBER);
    all.into_iter().filter_map(|(member, value)| Some((member.parse().ok()?, value))).collect()
}

pub fn with_label(name: &str, label: &str, label_value: impl std::fmt::Display) -> String {
    format!("{name}{{{label}=\"{label_value}\"}}")
}

/// All series of a metric with one label: for each, the value of the label, and the value of the series.
pub fn labelled(metrics: &str, name: &str, label: &str) -> Vec<(String, u64)> {
    let start = format!("{name}{{{label}=\"");
    let all = metrics.lines().filter_map(|line| {
        let (label_value, value) = line.strip_prefix(&start)?.split_once("\"} ")?;
        Some((label_value.to_owned(), value.parse().ok()?))
    });
    all.collect()
}

/// The values of the label for which a metric is 1.
pub fn flagged(metrics: &str, name: &str, label: &str) -> Vec<String> {
    let start = format!("{name}{{{label}=\"");
    let found = metrics.lines().filter_map(|line| line.strip_prefix(&start)?.strip_suffix("\"} 1"));
    found.map(String::from).collect()
}

/// The reason of a fault, from a line such as `keelfs_mount_down{reason="…"} 1`.
pub fn reason(metrics: &str, name: &str) -> Option<String> {
    flagged(metrics, name, label::REASON).into_iter().next()
}
