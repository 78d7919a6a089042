//! Machines whose clock is wrong, and is corrected later. libfaketime shifts the clocks of single processes.

use crate::cluster::shell::script;
use crate::common::{Cluster, machine};

/// The scripts start their own node at `$NODE2`, because it needs another clock than the test.
fn run(story: &str) {
    machine::reserve(2);
    script(&Cluster::start(1, []), &[include_str!("functions.sh"), story].concat());
}

/// Holds [N7].
#[test]
fn file_times_follow_a_corrected_clock_and_status_names_a_wrong_one() {
    run(include_str!("times.sh"));
}

#[test]
fn a_node_and_its_mounts_wait_for_the_clock() {
    run(include_str!("boot.sh"));
}
