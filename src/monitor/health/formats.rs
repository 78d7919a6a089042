//! Why the state does not have the newest format, and which features wait for it.

use super::problem::Problem;
use super::report::{NodeReport, newest};
use keelfs_fs::{FORMAT, FORMAT_FLOOR};

/// What each format above the floor has brought, in order.
const FEATURES: [&str; (FORMAT - FORMAT_FLOOR) as usize] =
    ["the current rules of expiry, and expiring files in snapshots"];

/// The highest format that any node has applied.
pub fn format(reports: &[NodeReport]) -> Option<u32> {
    reports.iter().filter_map(|report| report.format).max()
}

pub fn problem(reports: &[NodeReport]) -> Option<Problem> {
    let format = format(reports)?;
    let supported = reports.iter().filter_map(|report| report.format_supported).max()?;
    let is_held = newest(reports, |report| &report.format_held) == Some(&true);
    if is_held { Some(of_hold(format, supported)) } else { of_old_nodes(reports, format, supported) }
}

fn of_hold(format: u32, supported: u32) -> Problem {
    let waiting: Vec<String> = (format + 1..=supported).map(features_of).collect();
    let what = if waiting.is_empty() {
        format!("the format is held at {format}, and no feature waits yet")
    } else {
        format!("the format is held at {format} instead of {supported}, so these features wait: {}", waiting.join(", "))
    };
    let advice = "once no node needs to return to the earlier release, run `keelfs member release-format`";
    Problem::notice("format-held", what, advice)
}

/// A node may run a later release than this program, and so support a format that [`FEATURES`] lacks.
fn features_of(format: u32) -> String {
    let known = format.checked_sub(FORMAT_FLOOR + 1).and_then(|index| FEATURES.get(index as usize));
    known.map_or_else(|| format!("those of format {format}"), |features| features.to_string())
}

fn of_old_nodes(reports: &[NodeReport], format: u32, newest_format: u32) -> Option<Problem> {
    // A node that is down counts as old too.
    let is_old = |report: &&NodeReport| report.format_supported.is_none_or(|supported| supported < newest_format);
    let old: Vec<String> = reports.iter().filter(is_old).map(name_and_version).collect();
    let what = format!("the state has format {format} instead of {newest_format}, because of {}", old.join(", "));
    let advice = "upgrade and start these nodes, or remove those that are lost: newer features wait until then";
    // If no node is old, the leader raises the format by itself, so there is nothing to report.
    (format < newest_format && !old.is_empty()).then(|| Problem::notice("old-format", what, advice))
}

fn name_and_version(report: &NodeReport) -> String {
    let name = report.name().unwrap_or(report.id.to_string());
    match &report.version {
        Some(version) => format!("node {name} (version {version})"),
        None => format!("node {name} (down)"),
    }
}
