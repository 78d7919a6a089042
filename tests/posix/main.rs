//! POSIX checks that pjdfstest and fsx do not have: open files without a name, directories that change while they are
//! listed, mappings, holes, attributes with extreme values. All of them use two mounts at the same time.
//!
//! `cargo test --test posix` starts a cluster and tests it through two mounts. `KEELFS_POSIX_DIRS=DIR[:DIR]` tests
//! other directories, of any file system; the second one is the same directory through another mount. With one
//! directory both sides are the same, so that the checks can be compared with a local file system. An argument selects
//! checks by a part of their names.
//!
//! | variable | meaning | default |
//! |---|---|---|
//! | `KEELFS_POSIX_DIRS` | directories to test; empty: a new cluster | |
//! | `KEELFS_MOUNT_OPTIONS` | mount options, with a new cluster | |
//! | `KEELFS_POSIX_ENTRIES` | entries of the large directory | 1,000 |
//! | `KEELFS_POSIX_OPERATIONS` | number of random operations | 2,000 |
//! | `KEELFS_SEED` | seed of the random operations | 1 |
//!
//! The harness is `libtest-mimic`, because the default one cannot skip a running test with a reason, or share a cluster
//! among tests.

#[path = "../common/mod.rs"]
#[allow(dead_code, unused_imports, reason = "these checks use only a part")]
mod common;

mod attributes;
mod directories;
mod exerciser;
mod fixture;
mod limits;
mod maps;
mod names;
mod nodes;
mod orphans;
mod space;
mod writing;

use common::skipping::mount_problem;
use common::{Cluster, ManualMount};
use fixture::Fixture;
use libtest_mimic::{Arguments, Completion, Trial};
use std::any::type_name;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::OnceLock;

/// The directories to test. They are known only after the checks are selected.
static DIRECTORIES: OnceLock<Vec<PathBuf>> = OnceLock::new();

/// A check is named after its function.
fn check<F: Fn(&Fixture) + Send + 'static>(run: F) -> Trial {
    let path = type_name::<F>();
    Trial::ignorable_test(path.split_once("::").map_or(path, |(_, name)| name), move || {
        if let Some(why) = mount_problem() {
            return Ok(Completion::ignored_with(why));
        }
        let fixture = Fixture::new(DIRECTORIES.get().expect("the directories to test"));
        run(&fixture);
        Ok(fixture.skipped().map_or(Completion::Completed, Completion::ignored_with))
    })
}

fn checks() -> Vec<Trial> {
    vec![
        check(orphans::an_unlinked_open_file_works_on_both_sides),
        check(orphans::a_replaced_file_works_while_it_is_open),
        check(orphans::an_unlinked_open_file_leaves_no_hidden_name),
        check(orphans::nothing_can_be_created_in_a_removed_directory),
        check(orphans::a_process_can_use_a_removed_working_directory),
        check(orphans::the_last_close_frees_the_inode),
        check(names::only_one_exclusive_create_succeeds),
        check(names::only_one_of_other_creations_succeeds),
        check(names::a_directory_removed_on_one_side_is_missing_on_the_other),
        check(names::a_replaced_file_is_always_complete),
        check(names::names_always_exist_during_an_exchange),
        check(names::rename_flags_are_respected),
        check(names::hard_links_are_counted),
        check(names::a_name_is_any_255_bytes),
        check(names::a_symlink_can_hold_any_path),
        check(directories::a_listing_contains_all_permanent_entries),
        check(directories::positions_in_a_listing_stay_valid),
        check(directories::a_listing_continues_while_its_entries_are_removed),
        check(space::seek_finds_holes_and_data),
        check(space::all_modes_of_fallocate_work),
        check(space::copy_file_range_copies),
        check(space::a_copy_ends_at_the_end_of_the_source),
        check(space::a_clone_is_complete_or_refused),
        check(space::st_blocks_shows_the_space_of_a_file),
        check(space::df_shows_the_space_of_files),
        check(writing::appends_from_both_sides_are_not_interleaved),
        check(writing::a_write_is_visible_as_a_whole_or_not_at_all),
        check(writing::direct_io_is_coherent),
        check(writing::synchronous_writes_are_visible),
        check(writing::cached_pages_are_dropped_on_open),
        check(writing::cached_pages_are_dropped_on_write),
        check(writing::a_program_runs_as_written_on_the_other_side),
        check(limits::sizes_beyond_four_gibibytes),
        check(limits::sizes_out_of_bounds_are_refused),
        check(limits::a_file_ends_at_sixteen_tebibytes),
        check(limits::the_file_size_limit_of_a_process_holds),
        check(maps::mappings_and_calls_agree_on_one_side),
        check(maps::stores_writes_and_appends_in_one_page_lose_nothing),
        check(maps::synced_stores_are_visible_on_the_other_side),
        check(maps::a_private_mapping_does_not_change_the_file),
        check(maps::stores_after_the_end_are_not_written),
        check(attributes::times_are_preserved),
        check(attributes::utime_now_and_utime_omit_work),
        check(attributes::reading_does_not_change_the_access_time),
        check(attributes::modes_and_owners_are_visible_on_both_sides),
        check(attributes::statx_agrees_with_stat),
        check(attributes::xattr_flags_are_respected),
        check(attributes::xattrs_of_any_size_are_preserved),
        check(attributes::xattr_names_are_bytes),
        check(attributes::xattr_buffers_may_be_short),
        check(nodes::a_fifo_transfers_data),
        check(nodes::a_socket_accepts_connections),
        check(nodes::devices_are_stored),
        check(nodes::a_running_program_cannot_be_written),
        check(nodes::a_file_can_be_created_without_a_name),
        check(nodes::inotify_reports_local_changes),
        check(exerciser::random_operations_agree_with_a_model),
    ]
}

fn main() -> ExitCode {
    // One check at a time, because some count the free space and inodes of the whole file system.
    let (arguments, checks) = (Arguments { test_threads: Some(1), ..Arguments::from_args() }, checks());
    // Do not start a cluster if the filter was meant for other tests.
    if arguments.list || mount_problem().is_some() || checks.iter().all(|check| arguments.is_filtered_out(check)) {
        return libtest_mimic::run(&arguments, checks).exit_code();
    }
    let (directories, cluster) = directories();
    DIRECTORIES.get_or_init(|| directories);
    let conclusion = libtest_mimic::run(&arguments, checks);
    if let Some((_, cluster)) = &cluster {
        // A cluster that is dropped during a panic prints the logs of its nodes.
        assert!(!conclusion.has_failed(), "a check failed");
        cluster.expect_agreement();
    }
    conclusion.exit_code()
}

/// The directories to test: those in the environment, or two mounts of a new cluster.
fn directories() -> (Vec<PathBuf>, Option<(Vec<ManualMount>, Cluster)>) {
    let named = std::env::var("KEELFS_POSIX_DIRS").unwrap_or_default();
    let named: Vec<PathBuf> = named.split(':').filter(|name| !name.is_empty()).map(directory).collect();
    match named.as_slice() {
        [] => {
            let options = common::mount_options().unwrap_or_default();
            let cluster = Cluster::start(5, []);
            let leader = cluster.wait_for_leader(None);
            // A local mount sees only its own changes at once. Its follower has no lease, and so lags.
            let nodes = &[leader % 5 + 1, leader][..if options.contains("consistency=local") { 1 } else { 2 }];
            let mounts: Vec<_> = nodes.iter().map(|node| cluster.mount(&format!("m{node}"), *node, "rw")).collect();
            return (mounts.iter().map(|mount| mount.to_path_buf()).collect(), Some((mounts, cluster)));
        }
        [one] => println!("posix: {} (one directory: both sides are the same mount)", one.display()),
        [one, other] => println!("posix: {} and {} (two mounts)", one.display(), other.display()),
        more => panic!("KEELFS_POSIX_DIRS names {} directories; it takes DIR or DIR:DIR", more.len()),
    }
    (named, None)
}

/// The absolute path, because some checks start programs in other directories.
fn directory(name: &str) -> PathBuf {
    PathBuf::from(name).canonicalize().unwrap_or_else(|e| panic!("KEELFS_POSIX_DIRS: cannot use {name}: {e}"))
}
