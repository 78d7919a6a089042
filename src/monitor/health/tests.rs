//! The problems that the reports of imaginary nodes give.

use super::samples::{down, report};
use super::work::Work;
use super::*;
use keelfs_net::NodeId;
use keelfs_raft::{Member, Roster, RosterEntry};
use std::collections::BTreeMap;
use std::time::Duration;

/// A cluster of these voters and one learner, node 6. Its leader hears of all of them.
fn roster(voters: impl IntoIterator<Item = NodeId>) -> Roster {
    let entry = |voter| {
        let (incarnation, lag, answers) = (Some(1), Some(0), Some(true));
        RosterEntry { member: Member::at("h:1"), voter, incarnation, holds: 8, lag, answers }
    };
    let mut nodes: BTreeMap<_, _> = voters.into_iter().map(|id| (id, entry(true))).collect();
    nodes.insert(6, entry(false));
    Roster { leader: Some(1), changing: false, nodes }
}

/// Node 1 leads, node 6 is the learner.
fn reports() -> Vec<NodeReport> {
    let role = |id| if id == 1 { "Leader" } else { "Follower" };
    (1..=6).map(|id| report(id, role(id), 3)).collect()
}

fn whats(reports: &[NodeReport], roster: &Roster) -> Vec<(Severity, Option<NodeId>, String)> {
    let found = problems(reports, roster).into_iter().filter(|problem| problem.name != "no-spare");
    found.map(|problem| (problem.severity, problem.node, problem.what)).collect()
}

#[test]
fn a_former_leader_does_not_count() {
    let reports = [report(1, "Leader", 3), report(2, "Leader", 4), report(3, "Follower", 4)];
    assert_eq!(leader(&reports), Some(2));
    assert_eq!(leader(&reports[2..]), None);
}

#[test]
fn the_summary_counts_the_voters_that_may_fail() {
    let mut reports = reports();
    assert_eq!(summary(&reports, &roster(1..=5)), "healthy; 2 more nodes may fail; 1G free");
    reports[5] = down(6);
    assert_eq!(summary(&reports, &roster(1..=5)), "needs attention; 2 more nodes may fail; 1G free");
    reports[4] = down(5);
    assert_eq!(summary(&reports, &roster(1..=5)), "needs attention; 1 more node may fail; 1G free");
    assert_eq!(summary(&reports[..1], &roster([1])), "healthy; the next failure of a node stops the cluster; 1G free");
}

#[test]
fn a_voter_that_is_full_behind_or_stopping_is_no_spare() {
    let faults: [fn(&mut NodeReport); 7] = [
        |node| node.storage_full = Some(true),
        |node| node.ready = Some(false),
        |node| node.lag = Some(5000),
        |node| node.shutting_down = true,
        |node| node.disk_hangs = true,
        |node| node.data_missing = Some("log is missing".into()),
        |node| node.disk_unusable = Some("no free inode".into()),
    ];
    for fault in faults {
        let mut reports = reports();
        fault(&mut reports[2]);
        let (summary, readiness) = (summary(&reports, &roster(1..=3)), Readiness::of(&reports, &roster(1..=3)));
        assert!(summary.starts_with("needs attention; the next failure"), "{summary}");
        assert_eq!([2, 3].map(|stopped| readiness.has_majority_without(|node| node == stopped)), [false, true]);
        reports[1] = down(2);
        assert!(super::summary(&reports, &roster(1..=3)).contains("; no majority can store new data"));
    }
}

/// For a cluster of so many voters with these links down: how many nodes may fail, and which may not stop.
fn with_down_links(voters: NodeId, links: &[(NodeId, NodeId)]) -> (usize, Vec<NodeId>) {
    let mut reports = reports();
    for (from, to) in links {
        reports[*from as usize - 1].link_down_seconds.insert(*to, 60);
    }
    let readiness = Readiness::of(&reports, &roster(1..=voters));
    assert!(readiness.has_majority());
    let needed = (1..=voters).filter(|stopped| !readiness.has_majority_without(|node| node == *stopped));
    (readiness.may_fail(), needed.collect())
}

#[test]
fn a_node_may_stop_only_if_the_others_are_connected() {
    assert_eq!(with_down_links(3, &[(2, 3), (3, 2)]), (0, vec![1]));
    assert_eq!(with_down_links(3, &[(3, 2)]), (0, vec![1]), "one direction");
    assert_eq!(with_down_links(3, &[(1, 3), (3, 1)]), (0, vec![2]));
    assert_eq!(with_down_links(3, &[(2, 6), (6, 3)]), (1, vec![]), "a learner");
    assert_eq!(with_down_links(4, &[(2, 3)]), (0, vec![1]));
    assert_eq!(with_down_links(5, &[(4, 5)]), (1, vec![]));
    let between_followers = [(2, 3), (2, 4), (2, 5), (3, 4), (3, 5), (4, 5)];
    assert_eq!(with_down_links(5, &between_followers), (0, vec![1]));
}

#[test]
fn a_link_that_was_not_probed_yet_causes_no_alarm_but_keeps_the_leader() {
    let mut reports = reports();
    reports[1].link_down_seconds = [(1, 1), (3, 1)].into();
    assert!(summary(&reports, &roster(1..=3)).starts_with("healthy; 1 more node may fail"));
    let readiness = Readiness::of(&reports, &roster(1..=3));
    assert_eq!([1, 3].map(|stopped| readiness.has_majority_without(|node| node == stopped)), [false, true]);
}

#[test]
fn a_node_that_is_down_causes_no_warning_about_links_and_is_replaced_only_later() {
    let advice = |seconds, answers_leader| {
        let (mut reports, mut roster) = (reports(), roster(1..=5));
        reports[1].link_down_seconds.insert(3, 60);
        reports[2] = NodeReport { down_seconds: Some(seconds), host: "keel3:7700".into(), ..down(3) };
        roster.nodes.get_mut(&3).unwrap().answers = Some(answers_leader);
        let found = problems(&reports, &roster);
        assert_eq!(found.len(), 1, "{found:?}");
        [found[0].advice.clone(), Readiness::of(&reports, &roster).faults()]
    };
    assert!(advice(0, true).iter().all(|advice| advice.contains("this machine")));
    assert!(advice(90, false).iter().all(|advice| advice.contains("reboots") && !advice.contains("replace")));
    assert!(advice(600, false).iter().all(|advice| advice.contains("replace it")));
}

#[test]
fn a_node_that_only_seems_full_gets_no_advice_to_delete_files() {
    for series in ["keelfs_data_missing", "keelfs_disk_unusable"] {
        let full = NodeReport { storage_full: Some(true), free_bytes: Some(0), ..report(1, "Leader", 3) };
        let found = problems(&[full.with_metrics(&format!("{series}{{reason=\"why\"}} 1"))], &roster([1]));
        assert!(found[0].what.ends_with("why"), "{found:?}");
        assert!(found.iter().all(|problem| !problem.advice.contains("delete files")), "{found:?}");
    }
}

#[test]
fn without_a_majority_that_is_the_first_problem() {
    let mut reports = reports();
    assert_eq!(whats(&reports, &roster(1..=5)), []);
    (1..=3).for_each(|at| reports[at] = down(at as u64 + 1));
    let found = whats(&reports, &roster(1..=5));
    let expected = "only 2 of 5 nodes respond, and 3 are needed to read and change files";
    assert_eq!(found[0], (Severity::Critical, None, expected.into()));
    assert_eq!(found[1..].iter().map(|found| found.1).collect::<Vec<_>>(), [Some(2), Some(3), Some(4)]);
    assert!(summary(&reports, &roster(1..=5)).starts_with("unavailable"));
}

/// All nodes respond to this client, but the leader does not reach them, or there is none.
#[test]
fn a_leader_without_followers_is_not_enough() {
    let (mut reports, mut alone) = (reports(), roster(1..=5));
    (2..=4).for_each(|id| alone.nodes.get_mut(&id).unwrap().answers = Some(false));
    let expected = "no leader reaches a majority of the nodes, so reads and changes wait";
    let mut all = vec![(Severity::Critical, None, expected.to_string())];
    all.extend((2..=4).map(|id| (Severity::Warning, Some(id), "it runs, but the leader does not reach it".into())));
    assert_eq!(whats(&reports, &alone), all);
    reports[0] = report(1, "Follower", 3);
    assert_eq!(whats(&reports, &roster(1..=5)), [(Severity::Critical, None, expected.into())]);
}

#[test]
fn full_disks_and_mixed_versions_are_reported() {
    let mut reports = reports();
    reports[2].storage_full = Some(true);
    let full = |node| (Severity::Warning, Some(node), "its disk is full, so it stores no new data".to_string());
    assert_eq!(whats(&reports, &roster(1..=5)), [full(3)]);
    (3..=4).for_each(|at| reports[at].storage_full = Some(true));
    assert_eq!(whats(&reports, &roster(1..=5))[3].1, None, "a majority is full");
    reports[1].version = Some("2".into());
    let what = "the nodes run different versions: 1 on node 1, 3, 4, 5, 6; 2 on node 2";
    assert_eq!(whats(&reports, &roster(1..=5)).last(), Some(&(Severity::Notice, None, what.into())));
}

#[test]
fn the_nodes_that_hold_the_format_back_are_named() {
    let new = |report: NodeReport| report.with_metrics("keelfs_state_format 5\nkeelfs_state_format_supported 6\n");
    let mut reports: Vec<_> = reports().into_iter().map(new).collect();
    assert_eq!(whats(&reports, &roster(1..=5)), [], "it rises in a moment");
    (reports[1], reports[5]) = (report(2, "Follower", 3), down(6));
    let what = "the state has format 5 instead of 6, because of node 2 (version 1), node 6 (down)";
    assert_eq!(whats(&reports, &roster(1..=5)).last(), Some(&(Severity::Notice, None, what.into())));
    assert!(summary(&reports, &roster(1..=5)).ends_with("; format 5"));
}

#[test]
fn a_hold_is_a_notice_with_the_features_that_wait() {
    let notices = |format, supported| {
        let metrics = format!(
            "keelfs_state_format {format}\nkeelfs_state_format_supported {supported}\nkeelfs_state_format_held 1\n"
        );
        let mut reports = reports();
        reports[1] = reports[1].clone().with_metrics(&metrics);
        whats(&reports, &roster(1..=5))
    };
    let held = |what: &str| [(Severity::Notice, None, format!("the format is held at {what}"))];
    assert_eq!(notices(18, 18), held("18, and no feature waits yet"));
    let waiting = "the current rules of expiry, and expiring files in snapshots";
    assert_eq!(notices(18, 19), held(&format!("18 instead of 19, so these features wait: {waiting}")));
    assert_eq!(notices(98, 99), held("98 instead of 99, so these features wait: those of format 99"));
}

#[test]
fn a_node_that_is_too_old_for_the_others_is_a_warning() {
    let first_problem = |version: &str| {
        let mut reports = reports();
        reports[1].version = Some(version.into());
        whats(&reports, &roster(1..=5)).remove(0)
    };
    let (severity, _, what) = first_problem("0.11.0");
    assert!(severity == Severity::Warning && what.contains("node 2 runs keelfs 0.11.0"), "{what}");
    assert_eq!(first_problem("0.12.0").0, Severity::Notice);
}

#[test]
fn rates_are_those_of_clients_since_the_last_look() {
    let metrics = |submitted: u64, seconds: f64| {
        let name = "keelfs_request_duration_seconds";
        format!(
            "# TYPE {name} histogram\n{name}_sum{{type=\"submit\"}} {seconds}\n{name}_count{{type=\"submit\"}} {submitted}\n\
             {name}_bucket{{le=\"+Inf\",type=\"submit\"}} 7\n{name}_count{{type=\"get_status\"}} 900\n\
             {name}_count{{type=\"ask\"}} 5\n{name}_sum{{type=\"ask\"}} 0.5\nkeelfs_written_bytes_total {submitted}00\n"
        )
    };
    let (before, after) = (Work::parse(&metrics(10, 1.0)), Work::parse(&metrics(30, 1.1)));
    let mut rates = after.since(&before, Duration::from_secs(2)).expect("rates");
    let milliseconds = |rate: Rate| rate.milliseconds.map(|time| (time * 1000.0).round() / 1000.0);
    assert_eq!((rates.changes.per_second, milliseconds(rates.changes)), (10.0, Some(5.0)));
    assert_eq!(rates.reads, Rate::default());
    rates += Rates {
        changes: Rate { per_second: 30.0, milliseconds: Some(1.0), bytes_per_second: 7.0 },
        reads: Rate::default(),
    };
    assert_eq!((rates.changes.per_second, milliseconds(rates.changes)), (40.0, Some(2.0)));
    assert_eq!(rates.changes.bytes_per_second, 1007.0);
    assert_eq!(before.since(&after, Duration::from_secs(2)), None, "the node has restarted");
}

#[test]
fn a_wrong_clock_is_named_with_its_offset() {
    let found = |offsets: [(i64, u64); 3]| {
        let mut reports = reports();
        for (report, (ahead_ms, error_ms)) in reports.iter_mut().zip(offsets) {
            report.clock = Some(ClockOffset { ahead_ms, error_ms });
        }
        whats(&reports, &roster(1..=5))
    };
    assert_eq!(found([(0, 0), (-3000, 0), (5500, 900)]), [], "small, or within the error");
    let node = "its clock is 2.0 hours ahead of that of this machine";
    assert_eq!(found([(0, 0), (7_200_000, 0), (0, 0)]), [(Severity::Warning, Some(2), node.into())]);
    let own = "the clock of this machine is 60.0 s behind those of all nodes";
    assert_eq!(found([(60_000, 0), (60_100, 0), (59_000, 0)]), [(Severity::Warning, None, own.into())]);
}

#[test]
fn a_loss_that_a_wrong_clock_has_dated_in_the_future_is_a_notice() {
    let loss = LossReport {
        session: 1,
        client: "mount".into(),
        seconds: 1_000_000,
        pending: false,
        changes: None,
        paths: Vec::new(),
        more_paths: 0,
        refusal: None,
    };
    let severity = |ahead_seconds| loss.problem(loss.time() - Duration::from_secs(ahead_seconds)).unwrap().severity;
    assert_eq!([2, 100_000].map(severity), [Severity::Warning, Severity::Notice]);
}
