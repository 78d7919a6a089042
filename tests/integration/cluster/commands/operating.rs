//! What scripts and supervisors rely on: exit codes and log messages.

use crate::common::process::Finished;
use crate::common::{Cluster, wait_for};
use std::fs;

#[test]
fn the_exit_code_of_status_shows_whether_there_is_a_majority() {
    let cluster = Cluster::start(3, []);
    let directory = cluster.directory();
    let status = || cluster.keelfs(&["status", "--json", "--dir", directory.to_str().expect("a path")]);
    let code = |finished: &Finished| finished.status.and_then(|status| status.code());
    status().expect_success();
    let leader = cluster.wait_for_leader(None);
    // The remaining node may still believe that it leads.
    let killed: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    cluster.kill(&killed);
    let finished = status();
    assert_eq!(code(&finished), Some(5), "{}", finished.stderr);
    assert!(finished.stderr.contains("1 of 3 nodes respond"), "{}", finished.stderr);
    let rows: Vec<serde_json::Value> = serde_json::from_str(&finished.stdout).expect("a list of all nodes");
    assert_eq!(rows.len(), 3);
    cluster.restart(&killed);
    wait_for("a majority", || (code(&status()) == Some(0)).then_some(()));
}

#[test]
fn a_node_logs_its_identity_at_the_start_and_no_problem_at_the_end() {
    let cluster = Cluster::start(3, []);
    cluster.command(["stop".into()]).expect_success();
    for node in 1..=3 {
        let log = fs::read_to_string(cluster.directory().join(format!("node-{node}.log"))).expect("its log");
        let version = concat!("keelfs ", env!("CARGO_PKG_VERSION"));
        let start = log.lines().find(|line| line.contains(version)).expect("a start line");
        let data = cluster.directory().join(format!("node-{node}"));
        for part in [&format!("node {node} "), &cluster.address(node), data.to_str().expect("a path")] {
            assert!(start.contains(part), "{part:?} is missing in {start:?}");
        }
        let stop = log.find(" stopping").expect("a line about the stop");
        let problems: Vec<_> =
            log[stop..].lines().filter(|line| line.contains("ERROR") || line.contains("WARN")).collect();
        assert!(problems.is_empty(), "{problems:#?}");
    }
}

#[test]
fn a_removal_prints_how_many_more_nodes_may_fail() {
    let cluster = Cluster::start(4, []);
    let directory = cluster.directory();
    let ask = |arguments: &[&str]| {
        cluster.keelfs(&[arguments, &["--dir", directory.to_str().expect("a path")]].concat()).expect_success()
    };
    let (data, address) = (cluster.outside("n5"), cluster.address(5));
    let replace = ["member", "replace", "3", "--address", &address, "--data", data.to_str().expect("a path")];
    let unasked = cluster.keelfs(&[&replace[..], &["--dir", directory.to_str().expect("a path")]].concat());
    assert!(!unasked.succeeded() && unasked.stderr.contains("responds: confirm with --yes"), "{}", unasked.stderr);
    ask(&[&replace[..], &["--yes"]].concat());
    cluster.kill(&[4]);
    wait_for("the leader to notice that node 4 is down", || {
        let members = ask(&["member", "list", "--json"]).stdout;
        let members: Vec<serde_json::Value> = serde_json::from_str(&members).expect("a list of members");
        members.iter().any(|member| member["id"] == 4 && member["answers"] == false).then_some(())
    });
    let removed = ask(&["member", "remove", "3"]);
    let expected =
        "voters left: 3, of which none may fail; node 4 does not respond: wait if it reboots, or else start it";
    assert!(removed.stdout.contains(expected), "{}", removed.stdout);
}

#[test]
fn busy_mounts_and_paths_are_shown() {
    crate::cluster::shell::script(&Cluster::start_with(3, [1], &["--tls"]), include_str!("activity.sh"));
}
