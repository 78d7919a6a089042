//! Whoever has lost a lock changes nothing, and all others go on.

use crate::cluster::shell::script;
use crate::common::Cluster;
use crate::common::kernel::{self, SHARED_MAPPINGS};

/// Holds [L7], [L10].
#[test]
fn the_programs_that_have_lost_locks_with_a_session_change_nothing() {
    script(&Cluster::start(1, [1]), &kernel::with_optional_mappings(include_str!("session.sh")));
}

/// Holds [L12].
#[test]
fn the_dirty_pages_of_a_killed_command_do_not_reach_the_next_holder() {
    kernel::with(SHARED_MAPPINGS, || script(&Cluster::start(1, []), include_str!("pages.sh")));
}

/// Holds [L12].
#[test]
fn the_command_ends_if_its_stopped_holder_is_process_1() {
    script(&Cluster::start(1, []), include_str!("process-1.sh"));
}

/// Holds [L2].
#[test]
fn a_lock_ends_whatever_its_file_is_called_by_then() {
    script(&Cluster::start(1, [1]), include_str!("renamed.sh"));
}

#[test]
fn barriers_do_not_starve_a_slow_client() {
    crate::common::needs_mounts();
    script(&Cluster::start(1, []), include_str!("slow.sh"));
}
