//! `keelfs restore` with archives of other programs, and together with quotas, mounts and signals.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn archives_of_other_programs_are_restored() {
    script(&Cluster::start(1, [1]), include_str!("archives/other-programs.sh"));
}

#[test]
fn no_member_leads_outside_and_a_bad_archive_changes_nothing() {
    script(&Cluster::start(1, [1]), include_str!("archives/bad-archives.sh"));
}

#[test]
fn quotas_judge_a_restore_by_its_result() {
    script(&Cluster::start(1, [1]), include_str!("archives/quotas.sh"));
}

#[test]
fn one_directory_is_taken_from_a_chain() {
    script(&Cluster::start(1, [1]), include_str!("archives/only.sh"));
}

#[test]
fn a_mount_of_a_subdirectory_follows_its_path() {
    script(&Cluster::start(1, [1]), include_str!("archives/subdirectory.sh"));
}

#[test]
fn a_signal_ends_a_restore_that_waits_for_its_archive() {
    script(&Cluster::start(1, [1]), include_str!("archives/interrupted.sh"));
}

#[test]
fn a_scoped_certificate_restores_beside_a_busy_program_while_a_node_is_killed() {
    script(&Cluster::start_with(3, [1], &["--tls"]), include_str!("archives/failover.sh"));
}

/// Small files are read ahead, and large ones in between.
#[test]
fn a_tree_of_small_and_large_files_is_saved_as_it_was_loaded() {
    script(&Cluster::start(1, []), include_str!("archives/mixed-sizes.sh"));
}

#[test]
fn odd_archives_are_restored_as_by_tar_or_refused_with_a_remedy() {
    script(&Cluster::start(1, [1]), include_str!("archives/odd-archives.sh"));
}

#[test]
fn the_copy_of_an_ephemeral_directory_stays_until_it_is_empty() {
    script(&Cluster::start(1, [1]), include_str!("archives/ephemeral.sh"));
}
