//! What a trial cluster tells a newcomer. The scripts follow each advice word for word.

use crate::cluster::shell::script;
use crate::common::Cluster;

const FUNCTIONS: &str = include_str!("starting/functions.sh");

fn story(cluster: &Cluster, text: &str) {
    script(cluster, &format!("{FUNCTIONS}{text}"));
}

#[test]
fn a_start_shows_the_options_in_effect() {
    story(&Cluster::start(1, [1]), include_str!("starting/options.sh"));
}

#[test]
fn a_dead_node_is_restarted_and_not_replaced() {
    story(&Cluster::start(3, []), include_str!("starting/dead-node.sh"));
}

#[test]
fn no_daemon_keeps_the_descriptors_of_its_caller() {
    story(&Cluster::start(1, [1]), include_str!("starting/descriptors.sh"));
}

#[test]
fn a_node_stops_without_pidfds() {
    story(&Cluster::start(1, []), include_str!("starting/no-pidfd.sh"));
}

#[test]
fn gvisor_gets_a_cluster_without_a_mount() {
    story(&Cluster::start(1, []), include_str!("starting/gvisor.sh"));
}

#[test]
fn a_user_gets_a_mount_after_a_refusal() {
    story(&Cluster::start(1, []), include_str!("starting/forbidden.sh"));
}

#[test]
fn the_script_prints_the_line_for_path() {
    story(&Cluster::start(1, []), include_str!("starting/path.sh"));
}

/// Holds [V16].
#[test]
fn mount8_repeats_and_remounts_a_mount_but_makes_no_second_one() {
    story(&Cluster::start(1, []), include_str!("starting/mount8.sh"));
}
