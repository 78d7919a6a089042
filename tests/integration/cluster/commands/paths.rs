//! The subcommands read paths as `mv` and `rm` do, and give owners and modes as `cp` does.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn owners_and_modes_are_those_of_cp() {
    script(&Cluster::start(1, [1]), include_str!("paths/modes.sh"));
}

#[test]
fn a_path_that_may_mean_something_else_changes_nothing() {
    script(&Cluster::start(1, [1]), include_str!("paths/ambiguous.sh"));
}

#[test]
fn reading_follows_links_within_the_limit_of_the_key() {
    script(&Cluster::start_with(1, [1], &["--tls"]), include_str!("paths/links.sh"));
}

#[test]
fn each_spelling_on_each_mount_or_its_advice_reaches_the_meant_file() {
    script(&Cluster::start_with(1, [1], &["--tls"]), include_str!("paths/spellings.sh"));
}

#[test]
fn a_mount_names_its_cluster_and_grants_no_rights() {
    script(&Cluster::start_with(1, [1], &["--tls"]), include_str!("paths/clusters.sh"));
}

#[test]
fn a_directory_of_this_machine_is_no_target_for_a_relative_source() {
    script(&Cluster::start(1, [1]), include_str!("paths/targets.sh"));
}

#[test]
fn a_path_through_a_mount_gets_no_change_that_the_mount_refuses() {
    script(&Cluster::start_with(1, [1], &["--tls"]), include_str!("paths/access.sh"));
}

#[test]
fn a_report_looks_behind_a_link() {
    script(&Cluster::start(1, [1]), include_str!("paths/reports.sh"));
}

#[test]
fn the_error_for_an_unusable_path_says_how_to_go_on() {
    script(&Cluster::start(1, [1]), include_str!("paths/advice.sh"));
}
