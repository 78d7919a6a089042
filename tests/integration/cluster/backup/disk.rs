//! `keelfs backup --data`. Random trees go through it in [`crate::cluster::backup::trees`].

use crate::cluster::shell::script;
use crate::common::Cluster;

fn run(text: &str) {
    script(&Cluster::start(1, []), &[include_str!("disk/functions.sh"), text].concat());
}

/// Holds [B7].
#[test]
fn the_files_of_a_killed_node_are_saved_from_a_read_only_disk() {
    run(include_str!("disk/stopped.sh"));
}

/// Holds [B7].
#[test]
fn all_that_is_intact_is_saved_from_a_damaged_disk() {
    run(include_str!("disk/damaged.sh"));
}
