//! A node's machine loses its power and boots again, or is cloned.

use crate::cluster::shell::script;
use crate::common::{Cluster, machine};

/// Holds [L6].
#[test]
fn a_boot_frees_the_locks_of_its_dead_mount_and_a_clone_frees_none() {
    machine::reserve(4);
    script(&Cluster::start(1, []), include_str!("power.sh"));
}
