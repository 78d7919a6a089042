//! POSIX checks that pjdfstest and fsx do not have: open files without a name, directories that change while they are listed,
//! mappings, holes, attributes with extreme values. All of them use two mounts at the same time.
//!
//! `cargo test --test posix` starts a cluster and tests it through two mounts. `KEELFS_POSIX_DIRS=DIR[:DIR]` tests other
//! directories, of any file system; the second one is the same directory through another mount. With one directory both sides are
//! the same, so that the checks can be compared with a local file system. Arguments select checks by parts of their names.
//!
//! | variable | meaning | default |
//! |---|---|---|
//! | `KEELFS_POSIX_DIRS` | directories to test; empty: a new cluster | |
//! | `KEELFS_POSIX_ENTRIES` | entries of the large directory | 1,000 |
//! | `KEELFS_POSIX_OPERATIONS` | number of random operations | 2,000 |
//! | `KEELFS_SEED` | seed of the random operations | 1 |
//!
//! A check passes, fails, or is skipped with a reason, and the last line counts all three. This is why the tests have their own
//! main function: the standard harness cannot skip tests with a reason.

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

use common::Cluster;
use fixture::Fixture;
use std::any::type_name;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

struct Check {
    name: &'static str,
    run: Box<dyn Fn(&Fixture)>,
}

/// A check is named after its function.
fn check<F: Fn(&Fixture) + 'static>(run: F) -> Check {
    let path = type_name::<F>();
    Check { name: path.split_once("::").map_or(path, |(_, name)| name), run: Box::new(run) }
}

fn checks() -> Vec<Check> {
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

/// Panic messages of a check, from all its threads.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let wanted: Vec<&String> = words.iter().filter(|word| !word.starts_with('-')).collect();
    let chosen: Vec<Check> = checks()
        .into_iter()
        .filter(|check| wanted.is_empty() || wanted.iter().any(|word| check.name.contains(word.as_str())))
        .collect();
    if words.iter().any(|word| word == "--list") {
        chosen.iter().for_each(|check| println!("{}: test", check.name));
        return ExitCode::SUCCESS;
    }
    // Do not start a cluster if no check was selected, because the filter was meant for other tests.
    if chosen.is_empty() {
        println!("posix: no check matches {wanted:?}");
        return ExitCode::SUCCESS;
    }
    std::panic::set_hook(Box::new(|panic| {
        PANICS.lock().unwrap_or_else(PoisonError::into_inner).push(panic.to_string());
    }));
    match catch_unwind(AssertUnwindSafe(|| run_all(&chosen))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(_) => {
            println!("posix: FAIL: cannot start or stop the cluster: {}", panics());
            ExitCode::FAILURE
        }
    }
}

/// Returns whether no check failed.
fn run_all(chosen: &[Check]) -> bool {
    let (places, cluster) = places();
    let (mut passed, mut failed, mut skipped) = (0, 0, 0);
    let begun = Instant::now();
    for (number, check) in chosen.iter().enumerate() {
        match run(&places, number, check) {
            Status::Passed => passed += 1,
            Status::Failed => failed += 1,
            Status::Skipped => skipped += 1,
        }
    }
    let seconds = begun.elapsed().as_secs_f64();
    println!("posix: {passed} passed, {failed} failed, {skipped} skipped, {seconds:.1} s");
    if let Some(cluster) = cluster {
        end(cluster, failed > 0);
    }
    failed == 0
}

/// A cluster that is dropped during a panic prints the logs of its nodes.
fn end(cluster: Cluster, failed: bool) {
    let ended = catch_unwind(AssertUnwindSafe(move || {
        assert!(!failed, "a check failed");
        cluster.expect_agreement();
    }));
    if let Err(panic) = ended
        && !failed
    {
        std::panic::resume_unwind(panic);
    }
}

enum Status {
    Passed,
    Failed,
    Skipped,
}

fn run(places: &[PathBuf], number: usize, check: &Check) -> Status {
    let begun = Instant::now();
    let fixture = catch_unwind(|| Fixture::new(places, number)).unwrap_or_else(|_| {
        panic!("cannot create a directory for {}: {}", check.name, panics());
    });
    let outcome = catch_unwind(AssertUnwindSafe(|| (check.run)(&fixture)));
    let seconds = begun.elapsed().as_secs_f64();
    let (notes, skipped) = fixture.end();
    let (verdict, word) = match (&outcome, &skipped) {
        (Err(_), _) => (Status::Failed, "FAIL".to_owned()),
        (Ok(()), Some(reason)) => (Status::Skipped, format!("skipped: {reason}")),
        (Ok(()), None) => (Status::Passed, "ok".to_owned()),
    };
    println!("{:<62} {seconds:6.1} s  {word}", check.name);
    for note in notes {
        println!("    {note}");
    }
    if outcome.is_err() {
        println!("    {}", panics().replace('\n', "\n    "));
    }
    verdict
}

fn panics() -> String {
    std::mem::take(&mut *PANICS.lock().unwrap_or_else(PoisonError::into_inner)).join("\n")
}

/// The directories to test: those in the environment, or two mounts of a new cluster.
fn places() -> (Vec<PathBuf>, Option<Cluster>) {
    let named = std::env::var("KEELFS_POSIX_DIRS").unwrap_or_default();
    let named: Vec<PathBuf> = named.split(':').filter(|name| !name.is_empty()).map(directory).collect();
    match named.as_slice() {
        [] => {
            let cluster = Cluster::start(5, [1, 2]);
            return (vec![cluster.at(1).to_owned(), cluster.at(2).to_owned()], Some(cluster));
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
