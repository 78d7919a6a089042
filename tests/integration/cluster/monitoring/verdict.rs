//! `keelfs status --check` and `--wait`, and the recipes of the manual. `tests/machines/stories/alarms` runs them
//! from real cron.

use crate::cluster::manual::{examples, page};
use crate::cluster::shell::{script, variable};
use crate::common::{Cluster, PATIENCE, wait_for};
use keelfs_proxy::ClusterClient;
use std::time::Instant;

#[test]
fn the_recipes_report_a_lasting_problem_and_its_end_once() {
    let table: String = examples(&page("docs/operating.md"), "cron").into_iter().map(|example| example.text).collect();
    let plugins = variable("PLUGINS", &examples(&page("docs/monitoring.md"), "text")[0].text);
    script(&Cluster::start(3, []), &[&variable("CRONTAB", &table), &plugins, include_str!("verdict.sh")].concat());
}

#[test]
fn a_machine_that_shuts_down_is_no_spare() {
    let cluster = Cluster::start(3, []);
    cluster.tool(&["status", "--wait"]).expect_success();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let _entered = runtime.enter();
    let nodes = vec![cluster.address(1).parse().expect("an address")];
    let client = ClusterClient::with_keys(nodes, Default::default(), None).expect("a client");
    let notice = client.proxy("keel2, process 7, shutdown of mounts, node 2");
    runtime.block_on(notice.session(Instant::now() + PATIENCE)).expect("a session");

    let said = wait_for("the notice", || {
        let waited = cluster.tool(&["status", "--wait", "0"]);
        assert_eq!(waited.status.and_then(|status| status.code()), Some(5), "{}", waited.stdout);
        Some(waited.stdout).filter(|said| said.contains("node 2: its machine is shutting down"))
    });
    assert!(!said.contains("may fail"), "{said}");
    runtime.block_on(notice.close());
    cluster.tool(&["status", "--wait"]).expect_success();
}

#[test]
fn the_probe_of_a_healthy_cluster_writes_no_error() {
    let cluster = Cluster::start(2, []);
    cluster.tool(&["status", "--wait"]).expect_success();
    let shown = cluster.tool(&["status"]).expect_success();
    assert!(shown.stdout.contains("with two nodes, none may fail"), "{}", shown.stdout);
    assert_eq!(shown.stderr, "");
    assert_eq!(cluster.tool(&["status", "--json"]).expect_success().stderr, "");
}
