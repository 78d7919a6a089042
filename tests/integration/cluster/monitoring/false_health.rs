//! Faults that a running node or mount survives for a while. `keelfs status` must not call them healthy.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn a_node_that_could_not_start_again_is_no_spare() {
    script(&Cluster::start(3, []), include_str!("false_health/deleted.sh"));
}

#[test]
fn a_disk_without_inodes_is_reported_and_does_not_end_its_node() {
    script(&Cluster::start(1, []), include_str!("false_health/inodes.sh"));
}

#[test]
fn a_crash_loop_is_reported_but_orderly_restarts_are_not() {
    script(&Cluster::start(1, []), include_str!("false_health/crashes.sh"));
}

#[test]
fn a_hanging_mount_is_reported_and_the_remedy_frees_its_programs() {
    script(&Cluster::start(1, []), include_str!("false_health/hang.sh"));
}

#[test]
fn a_killed_mount_of_a_trial_cluster_is_reported() {
    script(&Cluster::start(1, [1]), include_str!("false_health/trial.sh"));
}

#[test]
fn links_that_drop_large_packets_leave_no_spare() {
    script(&Cluster::start(1, []), include_str!("false_health/links.sh"));
}
