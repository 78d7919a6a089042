//! The mount option `restart`, and what `keelfs doctor` says about dead volumes.

use crate::cluster::shell::script;
use crate::common::{Cluster, skip};

/// The story gets its own cgroups, processes and mounts, so its mounts can see and kill nothing else.
#[test]
fn a_new_mount_kills_exactly_the_workloads_that_its_predecessors_have_hit() {
    if !std::fs::read_to_string("/proc/self/mountinfo").expect("the mounts").contains(" - cgroup2 ") {
        return skip("kernel: no cgroup2 is mounted");
    }
    script(&Cluster::start(1, []), include_str!("restarts/isolate.sh"));
}
