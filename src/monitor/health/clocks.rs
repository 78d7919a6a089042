//! Finds wrong clocks. The leader's wall clock gives files their times, and any node may become the leader.
//!
//! Each node's clock is compared with that of "this machine", the one that has asked for the reports.

use super::clock_offset::ClockOffset;
use super::problem::Problem;
use super::report::NodeReport;
use keelfs_fs::CLOCK_SKEW_NS_MAX;
use keelfs_net::NodeId;
use std::time::Duration;

/// File times keep their order across a change of leader if the two clocks differ by at most [`CLOCK_SKEW_NS_MAX`].
/// That holds if each clock is within half of that from this machine's.
const OFFSET_MAX: Duration = Duration::from_nanos(CLOCK_SKEW_NS_MAX / 2);

pub const CLOCK_ADVICE: &str = "synchronise the clocks of all machines, with chrony or systemd-timesyncd";

/// If several nodes all differ from this machine by about the same offset, the clock of this machine is reported
/// instead.
pub fn of_clocks(reports: &[NodeReport]) -> Vec<Problem> {
    let clocks: Vec<_> = reports.iter().filter_map(|report| Some((report.id, report.clock?))).collect();
    if let Some(common) = common_offset(&clocks) {
        let own_offset = ClockOffset { ahead_ms: -common.ahead_ms, ..common };
        return vec![wrong_clock(format!("the clock of this machine is {own_offset} those of all nodes"))];
    }
    let wrong = clocks.into_iter().filter(|(_, clock)| clock.exceeds(OFFSET_MAX));
    wrong.map(|(node, clock)| wrong_clock(format!("its clock is {clock} that of this machine")).at(node)).collect()
}

fn common_offset(clocks: &[(NodeId, ClockOffset)]) -> Option<ClockOffset> {
    let [(_, first), _second, ..] = *clocks else { return None };
    let are_all_wrong = clocks.iter().all(|(_, clock)| clock.exceeds(OFFSET_MAX));
    let do_all_agree = clocks.iter().all(|(_, clock)| !clock.relative_to(first).exceeds(OFFSET_MAX));
    (are_all_wrong && do_all_agree).then_some(first)
}

fn wrong_clock(what: String) -> Problem {
    Problem::warning("wrong-clock", what, CLOCK_ADVICE)
}
