//! A call that comes too late for another mount's change neither reports a false success nor undoes that change.

use crate::cluster::shell::script;
use crate::common::Cluster;

fn scene(name: &str) {
    let text = format!("# needs: root python3 perl\npython3 -B \"$SOURCES/files/lost_races.py\" {name}\n");
    script(&Cluster::start(3, [1, 2]), &text);
}

/// Holds [A8].
#[test]
fn only_one_rename_of_a_file_succeeds() {
    scene("renames");
}

/// Holds [A8].
#[test]
fn only_one_rename_succeeds_through_io_uring() {
    scene("renames_by_io_uring");
}

/// Holds [A8].
#[test]
fn a_lock_by_rename_has_one_holder() {
    scene("lock_by_rename");
}

/// Holds [A8], [V14].
#[test]
fn hidden_callers_lose_renames_but_no_reads() {
    script(&Cluster::start(3, [2]), include_str!("lost-races-hidden.sh"));
}

/// Holds [A6].
#[test]
fn a_refused_rename_does_not_become_a_copy() {
    scene("refused_moves");
}

/// Holds [C8].
#[test]
fn a_failed_write_cuts_nothing_off() {
    scene("failed_writes");
}

/// Holds [V7], [V10].
#[test]
fn cached_pages_follow_without_a_request() {
    scene("pages");
}
