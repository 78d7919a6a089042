//! Disks whose syncs take long.

use crate::cluster::shell::{script, variable};
use crate::common::Cluster;

fn scene(text: &str) {
    let cluster = Cluster::start(3, [1, 2]);
    let port = variable("CS733_PORT2", &cluster.cs733(2).1.to_string());
    script(&cluster, &[&port, include_str!("prelude.sh"), text].concat());
}

#[test]
fn slow_disks_stop_neither_reads_nor_an_election() {
    scene(include_str!("all.sh"));
}

#[test]
fn a_reader_leaves_a_node_that_cannot_keep_up() {
    scene(include_str!("lagging.sh"));
}

#[test]
fn a_scoped_mount_keeps_its_deleted_files_on_a_lagging_node() {
    let keys = "export KEELFS_TLS=$PWD/cluster/keys/client\n";
    let text = [keys, include_str!("prelude.sh"), include_str!("scoped.sh")].concat();
    script(&Cluster::start_with(3, [1, 2], &["--tls"]), &text);
}

#[test]
fn a_hung_leader_stays_if_the_others_cannot_elect_one() {
    scene(include_str!("hung.sh"));
}

#[test]
fn a_hung_leader_that_has_handed_over_is_not_shown_as_a_leader() {
    scene(include_str!("deposed.sh"));
}

/// Holds [L5].
#[test]
fn an_interrupted_wait_leaves_no_lock() {
    scene(include_str!("signal.sh"));
}

#[test]
fn a_slow_link_is_not_taken_for_a_lagging_node() {
    script(&Cluster::start(1, []), include_str!("link.sh"));
}

#[test]
fn a_node_keeps_its_directory_locked_until_its_process_ends() {
    script(&Cluster::start(1, []), include_str!("exit.sh"));
}
