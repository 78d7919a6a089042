//! Folders for temporary files, on real mounts.

use crate::cluster::manual::table_rows;
use crate::cluster::shell::{script, variable};
use crate::common::{Cluster, rounds};

/// Holds [E3].
#[test]
fn what_stays_in_the_folder_expires_and_what_leaves_it_or_is_locked_does_not() {
    script(&Cluster::start(1, [1]), include_str!("temporary/folder.sh"));
}

/// Holds [E3].
#[test]
fn changes_renew_an_expiry_and_commands_warn_of_what_stays() {
    script(&Cluster::start(1, [1]), include_str!("temporary/unchanged.sh"));
}

/// Holds [E3], [E4].
#[test]
fn what_is_moved_in_expires_and_no_link_spreads_an_expiry() {
    script(&Cluster::start(1, [1]), include_str!("temporary/links.sh"));
}

/// Holds [E3], [E4].
#[test]
fn random_changes_obey_the_rules_of_the_manual() {
    let seed = rounds("KEELFS_SEED", 1);
    let text = format!("# needs: root python3\nchmod 755 .\npython3 -B \"$SOURCES/files/temporary/model.py\" {seed}\n");
    script(&Cluster::start(1, [1]), &text);
}

/// Holds [E4].
#[test]
fn an_expiry_needs_the_right_to_remove() {
    script(&Cluster::start_with(1, [1], &["--tls"]), include_str!("temporary/rights.sh"));
}

/// Holds [E3], [B3].
#[test]
fn backups_and_snapshots_know_which_expiries_end_outside() {
    script(&Cluster::start(1, [1]), include_str!("temporary/backups.sh"));
}

#[test]
fn programs_do_to_an_expiry_what_the_table_says() {
    let rows = table_rows("docs/expiry.md", "| command |");
    script(&Cluster::start(1, [1]), &(variable("ROWS", &rows) + include_str!("temporary/programs.sh")));
}
