//! The mount option `write-behind`, and the entries that ordinary programs need.

use crate::cluster::manual::machines::RECIPES;
use crate::cluster::manual::{examples, page};
use crate::cluster::shell::{script, variable};
use crate::common::Cluster;

const FUNCTIONS: &str = include_str!("functions.sh");

/// Like [`script`], with the functions for `write-behind`.
pub fn run(cluster: &Cluster, text: &str) {
    script(cluster, &format!("{FUNCTIONS}{text}"));
}

/// Holds [L10].
#[test]
fn locks_under_a_claim_need_no_entries() {
    run(&Cluster::start(1, [1]), include_str!("claimed-locks.sh"));
}

#[test]
fn programs_need_few_entries_and_others_see_their_work_at_once() {
    run(&Cluster::start_with(3, [1], &["--tls"]), include_str!("few-entries.sh"));
}

#[test]
fn a_write_neither_delays_nor_outdates_the_other_pages_of_its_file() {
    run(&Cluster::start(1, [1]), include_str!("database.sh"));
}

#[test]
fn a_quiet_site_learns_to_borrow_at_its_first_change() {
    run(&Cluster::start(1, [1]), include_str!("quiet-site.sh"));
}

#[test]
fn quotas_expiry_locks_and_versions_stay_exact() {
    run(&Cluster::start_with(1, [1], &["-o", "write-behind"]), include_str!("exact.sh"));
}

#[test]
fn each_kind_of_client_sees_all_that_a_busy_mount_has_completed() {
    let cluster = Cluster::start(1, [1]);
    let text = include_str!("readers.sh");
    run(&cluster, &format!("CS733_PORT={}\n{text}", cluster.cs733(1).1));
}

#[test]
fn the_recipe_records_a_job_only_when_its_files_are_durable() {
    let recipes = examples(&page(RECIPES), "sh");
    let job = recipes.iter().find(|recipe| recipe.text.contains("make-report")).expect("the cron job");
    let text = include_str!("recipe.sh");
    run(&Cluster::start(1, [1]), &format!("job() {{\n{}\n}}\n{text}", job.text.replace("/srv/shared", "$MOUNT")));
}

#[test]
fn the_recipes_keep_the_original_when_its_copy_is_lost() {
    let recipes = examples(&page("docs/write-behind.md"), "sh");
    let [_, with_keelfs, with_dd] = &recipes[..] else { panic!("the page should have three examples") };
    let with_keelfs = variable("WITH_KEELFS", &with_keelfs.text.replace("/srv/shared", "$MOUNT"));
    let with_dd = variable("WITH_DD", &with_dd.text.replace("/srv/shared", "$MOUNT"));
    run(&Cluster::start(1, [1]), &[&with_keelfs, &with_dd, include_str!("lost-copy.sh")].concat());
}

/// Holds [D6].
#[test]
fn what_was_synced_survives_the_mount() {
    run(&Cluster::start(1, [1]), include_str!("synced.sh"));
}

/// Holds [D7].
#[test]
fn a_time_without_a_majority_loses_nothing() {
    run(&Cluster::start(3, []), include_str!("no-majority.sh"));
}

#[test]
fn a_walk_borrows_ahead_only_within_its_tree() {
    run(&Cluster::start(1, [1]), include_str!("walks.sh"));
}

/// Holds [D7].
#[test]
fn a_large_file_arrives_whole_when_a_node_dies_with_requests_in_flight() {
    run(&Cluster::start(3, []), include_str!("stream.sh"));
}
