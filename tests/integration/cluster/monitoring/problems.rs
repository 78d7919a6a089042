//! Holds the list of problems, the alert rules and the manual together.

use crate::cluster::manual::{page, table_rows};
use keelfs_monitor::health::{IncidentReport, LossReport, NodeReport, problems};
use keelfs_proxy::NodeStatus;
use keelfs_raft::{Member, ReplicaStatus, Roster, RosterEntry};
use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

const GIB: u64 = 1 << 30;
const DAY: u64 = 86_400;
/// One look at a cluster cannot show these.
const ALERTS_WITH_HISTORY: [&str; 4] = ["KeelfsManyElections", "KeelfsDiskSlow", "KeelfsMountFails", "KeelfsRestarts"];

/// The rules by their names.
fn rules() -> BTreeMap<String, String> {
    let file = page("contrib/keelfs.rules.yml");
    let rules = file.split("- alert: ").skip(1).map(|rule| rule.split_once('\n').expect("a rule"));
    rules.map(|(name, rule)| (name.into(), rule.into())).collect()
}

/// The names of the problems in those rows of the manual that contain this text.
fn documented(text: &str) -> BTreeSet<String> {
    let table = table_rows("docs/monitoring.md", "| name | severity");
    let rows = table.lines().filter(|row| row.contains(text));
    rows.flat_map(|row| row.split('|').nth(1).expect("a cell").split(", ")).map(String::from).collect()
}

fn healthy_node(node: u64) -> NodeReport {
    let address = format!("192.0.2.{node}:7700").parse().expect("an address");
    let role = if node == 1 { "leader" } else { "follower" }.into();
    let status = NodeStatus {
        cluster: Default::default(),
        node,
        address,
        pid: 1,
        version: "1".into(),
        incarnation: 1,
        run: 1,
        holds: 0,
        mounts: vec!["/srv/shared".into()],
        cs733: None,
        replica: ReplicaStatus { role, free_bytes: 50 * GIB, ..ReplicaStatus::default() },
    };
    NodeReport::of(node, address, Ok(status))
}

/// The names of the problems of three nodes, after a change to the last one.
fn found(change: impl Fn(&mut NodeReport)) -> BTreeSet<String> {
    let mut reports = [1, 2, 3].map(healthy_node);
    change(&mut reports[2]);
    problems(&reports, &three_voters()).iter().map(|problem| problem.name.into()).collect()
}

fn three_voters() -> Roster {
    let member = Member::at("keel:7700");
    let entry = RosterEntry { member, voter: true, incarnation: None, holds: 0, lag: None, answers: Some(true) };
    Roster { leader: Some(1), changing: false, nodes: [1, 2, 3].map(|id| (id, entry.clone())).into() }
}

/// The rule contains `threshold`, and its problem appears only with the second value.
fn agrees(alert: &str, threshold: &str, values: [u64; 2], set: impl Fn(&mut NodeReport, u64)) {
    let rule = rules()[alert].replace('\n', " ");
    assert!(rule.contains(&format!("{threshold} ")), "{alert} lacks {threshold}");
    let appears = values.map(|value| !found(|node| set(node, value)).is_disjoint(&documented(alert)));
    assert_eq!(appears, [false, true], "{alert} at {values:?}");
}

fn set_metrics(node: &mut NodeReport, metrics: String) {
    *node = node.clone().with_metrics(&metrics);
}

fn metric(series: &str) -> impl Fn(&mut NodeReport, u64) {
    move |node, value| set_metrics(node, format!("{series} {value}"))
}

fn set_disk(node: &mut NodeReport, free: u64, size: u64) {
    metric("keelfs_disk_size_bytes")(node, size);
    node.free_bytes = Some(free);
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().expect("the time").as_secs()
}

#[test]
fn each_alert_is_a_problem_or_needs_a_history() {
    let without_problem: BTreeSet<_> = rules().into_keys().filter(|alert| documented(alert).is_empty()).collect();
    assert_eq!(without_problem, ALERTS_WITH_HISTORY.map(String::from).into());
}

#[test]
fn the_manual_lists_the_name_of_each_problem() {
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/monitor/health")).expect("the source");
    let mut source = page("src/cli/inspect/status/check.rs");
    source.extend(folder.map(|file| std::fs::read_to_string(file.expect("a file").path()).expect("a text")));
    let calls = source.split("Problem::").filter_map(|call| call.split_once('('));
    let literals = calls.filter_map(|(_, arguments)| arguments.trim_start().strip_prefix('"')?.split('"').next());
    let names = documented("");
    for name in literals {
        assert!(names.contains(name), "the manual lacks {name}");
    }
    for name in names {
        assert!(source.contains(&format!("\"{name}\"")), "no problem is called {name}");
    }
}

#[test]
fn the_problems_of_nodes_have_the_thresholds_of_their_alerts() {
    assert_eq!(found(|_| {}), BTreeSet::new());
    let stop = |node: &mut NodeReport, responds| node.error = (responds == 0).then(String::new);
    agrees("KeelfsMemberDown", "== 0", [1, 0], stop);
    agrees("KeelfsNoFailureTolerated", "== 0", [1, 0], stop);
    agrees("KeelfsLinkDown", ">= 8", [7, 8], metric("keelfs_link_down_seconds{member=\"2\"}"));
    agrees("KeelfsMemberLags", ">= 5000", [4999, 5000], |node, lag| node.lag = Some(lag));
    agrees("KeelfsDiskFillsUp", "< 0.1", [100, 99], |node, free| set_disk(node, free * GIB, 1000 * GIB));
    agrees("KeelfsDiskFillsUp", "< 200 * 2^30", [200, 199], |node, free| set_disk(node, free * GIB, 9000 * GIB));
    agrees("KeelfsDiskFillsUp", ", 2^30)", [103, 102], |node, free| set_disk(node, free << 20, 600 << 20));
    agrees("KeelfsDiskFull", "== 1", [0, 1], |node, full| node.storage_full = Some(full == 1));
    agrees("KeelfsDiskHangs", "== 1", [0, 1], metric("keelfs_disk_hangs"));
    agrees("KeelfsDataMissing", "> 0", [0, 1], metric("keelfs_data_missing{reason=\"\"}"));
    agrees("KeelfsDiskUnusable", "> 0", [0, 1], metric("keelfs_disk_unusable{reason=\"\"}"));
    agrees("KeelfsCrashes", ">= 3", [2, 3], metric("keelfs_crashes"));
    agrees("KeelfsMountDown", "> 0", [0, 1], metric("keelfs_mount_down{reason=\"\"}"));
    for (kept, enough) in [(0, GIB), (9 * GIB, 9 * GIB)] {
        let threshold = "< clamp_min(keelfs_witness_kept_bytes, 1 * 2^30)";
        agrees("KeelfsWitnessFillsUp", threshold, [enough, enough - 1], |node, free| {
            metric("keelfs_witness_kept_bytes")(node, kept);
            node.witness.as_mut().expect("a witness").kept_for = vec![2];
            node.free_bytes = Some(free);
        });
    }
    for mended in [0, 1] {
        agrees("KeelfsDamage", "> 0", [0, 1], |node, damaged| {
            let scrub = node.scrub.as_mut().expect("a scrub");
            scrub.damaged = damaged;
            scrub.mended = mended.min(damaged);
        });
    }
    agrees("KeelfsStateDiffers", "> 0", [0, 1], |node, others| {
        node.compared.as_mut().expect("a comparison").differ = (1..=others).collect();
    });
    for series in ["keelfs_keys_expiry_timestamp_seconds", "keelfs_keys_invited_expiry_timestamp_seconds"] {
        agrees("KeelfsKeysExpire", "< 60 * 86400", [now() + 61 * DAY, now() + 60 * DAY - 1], metric(series));
    }
}

#[test]
fn a_witness_advises_no_removal_of_a_node_that_is_only_full() {
    let advice = |are_full: bool| {
        let mut reports = [1, 2, 3].map(healthy_node);
        reports.iter_mut().for_each(|node| node.storage_full = Some(are_full));
        metric("keelfs_witness_kept_bytes")(&mut reports[2], 0);
        reports[2].witness.as_mut().expect("a witness").kept_for = vec![1, 2];
        reports[2].free_bytes = Some(0);
        let problems = problems(&reports, &three_voters());
        problems.into_iter().find(|problem| problem.name == "witness-fills-up").expect("a warning").advice
    };
    assert!(advice(false).contains("member remove"));
    let advice = advice(true);
    assert!(advice.contains("delete files") && !advice.contains("member remove"), "{advice}");
}

#[test]
fn the_problems_of_the_tree_have_the_thresholds_of_their_alerts() {
    agrees("KeelfsSessionsRunOut", "> 0.9 * 10000", [9000, 9001], metric("keelfs_sessions"));
    agrees("KeelfsQuotaFillsUp", "> 0.9", [900, 901], |node, used| {
        set_metrics(node, format!("keelfs_quota_fullest_ratio 0.{used}"));
    });
    for fault in ["failed", "overdue"] {
        let series = format!("# TYPE keelfs_backup_failed gauge\nkeelfs_backup_{fault}{{machine=\"keel\"}}");
        agrees("KeelfsBackupFails", "> 0", [0, 1], metric(&series));
    }
    for (alert, advice) in [("KeelfsProgramsFenced", None), ("KeelfsProgramsStranded", Some(String::new()))] {
        let incident =
            IncidentReport { client: "".into(), seconds: 0, program: "".into(), harm: "", restarted: false, advice };
        agrees(alert, "> 0", [0, 1], |node, count| node.incidents = vec![incident.clone(); count as usize]);
    }
    let loss = LossReport {
        session: 1,
        client: String::new(),
        seconds: now(),
        pending: false,
        changes: None,
        paths: Vec::new(),
        more_paths: 0,
        refusal: None,
    };
    agrees("KeelfsChangesLost", "> 0", [0, 1], |node, count| node.losses = vec![loss.clone(); count as usize]);
}

#[test]
fn a_trial_on_a_crowded_disk_needs_attention_only_below_a_gigabyte() {
    let with_free = |free| {
        found(|node| {
            set_disk(node, free, 100 * GIB);
            node.host = "127.0.0.1:7703".into();
        })
    };
    assert_eq!([GIB, GIB - 1].map(with_free), [BTreeSet::new(), ["disk-fills-up".into()].into()]);
}
