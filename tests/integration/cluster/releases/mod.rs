//! What earlier releases have stored opens whole. `tests/fixtures/releases` has the samples.

use crate::cluster::shell::script;
use crate::common::{Cluster, machine};

/// Runs a script that starts up to `nodes` nodes of a sample, beside the node of the test.
fn run(nodes: usize, story: &str) {
    machine::reserve(nodes + 1);
    script(&Cluster::start(1, []), &[include_str!("functions.sh"), story].concat());
}

#[test]
fn the_data_of_each_release_opens_whole() {
    run(5, include_str!("data.sh"));
}

#[test]
fn the_backups_of_each_release_are_restored() {
    run(0, include_str!("backups.sh"));
}

#[test]
fn the_witness_of_each_release_has_what_a_node_has_missed() {
    run(2, include_str!("witness.sh"));
}

#[test]
fn the_settings_of_each_release_are_accepted() {
    run(0, include_str!("settings.sh"));
}

#[test]
fn an_old_format_rises_to_the_floor_despite_a_hold_and_a_missing_member() {
    run(3, include_str!("floor.sh"));
}
