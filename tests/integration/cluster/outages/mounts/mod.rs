//! Mounts whose machine, link or node fails, mostly with `write-behind`.

use crate::cluster::write_behind;
use crate::common::Cluster;

fn run(cluster: &Cluster, story: &str) {
    write_behind::run(cluster, &[include_str!("functions.sh"), story].concat());
}

/// Holds [D7], [L6].
#[test]
fn a_silent_mount_loses_nothing_until_another_client_needs_it() {
    run(&Cluster::start(1, [1]), include_str!("courtesy.sh"));
}

/// Holds [L6], [Q1], [Q3], [Q6].
#[test]
fn with_hard_an_outage_is_a_pause() {
    run(&Cluster::start(1, []), include_str!("pause.sh"));
}

/// Holds [Q1], [Q3], [Q6].
#[test]
fn by_default_no_file_looks_missing_in_an_outage() {
    run(&Cluster::start_with(3, [1], &["-o", "timeout=1s"]), include_str!("default.sh"));
}

/// Holds [Q3], [Q6].
#[test]
fn a_waiting_mount_does_not_stop_its_machine() {
    run(&Cluster::start(1, []), include_str!("host.sh"));
}

/// Holds [D4], [L6], [L7], [Q6].
#[test]
fn a_taken_lock_fences_its_holder_and_nobody_else() {
    run(&Cluster::start(1, []), include_str!("taken-lock.sh"));
}

/// Holds [D8].
#[test]
fn a_loss_concerns_a_whole_program_and_no_other_program() {
    run(&Cluster::start(1, []), include_str!("programs.sh"));
}

/// Holds [D8].
#[test]
fn a_loss_concerns_only_the_loop_devices_that_were_in_use() {
    run(&Cluster::start(1, []), include_str!("loop-devices.sh"));
}

/// Holds [D7], [D8].
#[test]
fn after_a_loss_the_mount_continues_for_all_other_programs() {
    run(&Cluster::start(1, [1]), include_str!("loss.sh"));
}

/// Holds [D8].
#[test]
fn the_next_mount_refuses_the_programs_whose_changes_a_kill_has_lost() {
    run(&Cluster::start(1, []), include_str!("kill.sh"));
}

/// Holds [D8], [R1].
#[test]
fn a_recovery_ends_the_mounts_and_hides_no_lost_queue() {
    run(&Cluster::start(1, []), include_str!("recovery.sh"));
}

/// Holds [D7].
#[test]
fn nodes_that_stop_together_first_take_what_mounts_have_queued() {
    run(&Cluster::start(3, []), include_str!("stop.sh"));
}

/// Holds [D7].
#[test]
fn a_slow_mount_loses_nothing_while_another_client_waits() {
    run(&Cluster::start(1, []), include_str!("slow.sh"));
}

/// Holds [Q1].
#[test]
fn a_mount_leaves_a_silent_node_before_a_try_has_run_out() {
    run(&Cluster::start(3, []), include_str!("silent-node.sh"));
}

/// Holds [N7].
#[test]
fn a_later_write_on_another_mount_has_a_later_time() {
    run(&Cluster::start(3, [1]), include_str!("times.sh"));
}
