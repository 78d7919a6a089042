//! Wrong clocks. The leader's clock gives files their times, and any node may become the leader.

use super::clock_offset::ClockOffset;
use super::problem::Problem;
use super::report::NodeReport;
use crate::fs::CLOCK_SKEW_NS_MAX;
use std::time::Duration;

/// Two nodes that are both within this limit keep the order of file times.
const OFFSET_MAX: Duration = Duration::from_nanos(CLOCK_SKEW_NS_MAX / 2);

pub const CLOCK_ADVICE: &str = "synchronise the clocks of all machines, with chrony or systemd-timesyncd";

/// The nodes with a wrong clock. If several nodes agree and none of them with this machine, this machine is named.
pub fn of_clocks(reports: &[NodeReport]) -> Vec<Problem> {
    let warning = |node, what| Problem { node, ..Problem::warning("wrong-clock", what, CLOCK_ADVICE) };
    let mut clocks: Vec<_> = reports.iter().filter_map(|report| Some((report.id, report.clock?))).collect();
    if let [(_, first), _, ..] = clocks[..]
        && clocks.iter().all(|(_, clock)| clock.exceeds(OFFSET_MAX) && !clock.relative_to(first).exceeds(OFFSET_MAX))
    {
        let own = ClockOffset { ahead_ms: -first.ahead_ms, ..first };
        return vec![warning(None, format!("the clock of this machine is {own} those of all nodes"))];
    }
    clocks.retain(|(_, clock)| clock.exceeds(OFFSET_MAX));
    let named = |(node, clock)| warning(Some(node), format!("its clock is {clock} that of this machine"));
    clocks.into_iter().map(named).collect()
}
