//! Worn files, and nodes that lack much data.

use crate::cluster::shell::script;
use crate::common::{Cluster, machine};

fn run(cluster: &Cluster, story: &str) {
    script(cluster, &[include_str!("functions.sh"), story].concat());
}

/// Holds [D9].
#[test]
fn files_that_were_worn_earlier_are_rewritten_and_nobody_notices() {
    run(&Cluster::start(1, [1]), include_str!("unnoticed.sh"));
}

#[test]
fn a_file_is_rewritten_while_a_mount_has_borrowed_it() {
    run(&Cluster::start(1, [1]), include_str!("borrowed.sh"));
}

#[test]
fn a_node_joins_on_a_slow_link_beside_a_writer_and_shows_its_progress() {
    machine::reserve(3);
    crate::common::needs_mounts();
    run(&Cluster::start(1, []), include_str!("joining.sh"));
}

#[test]
fn a_snapshot_counts_the_dead_data_that_it_keeps() {
    run(&Cluster::start(1, [1]), include_str!("kept.sh"));
}

/// Holds [B4], [D9].
#[test]
fn a_rollback_keeps_a_file_that_was_only_rewritten() {
    run(&Cluster::start(1, [1]), include_str!("rollback.sh"));
}
