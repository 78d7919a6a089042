//! What a tired administrator types destroys nothing, and is understood if it has one meaning.

use crate::cluster::shell::script;
use crate::common::{Cluster, machine};

#[test]
fn a_restore_deletes_only_what_was_meant() {
    script(&Cluster::start(1, [1]), include_str!("typos/restore.sh"));
}

#[test]
fn a_backup_replaces_only_a_file_and_is_private() {
    script(&Cluster::start(1, []), include_str!("typos/backup.sh"));
}

#[test]
fn other_commands_replace_nothing_by_surprise() {
    script(&Cluster::start(1, []), include_str!("typos/replacing.sh"));
}

#[test]
fn the_log_of_a_mount_says_why_a_value_was_refused() {
    script(&Cluster::start(1, [1]), include_str!("typos/expires.sh"));
}

#[test]
fn the_subcommands_of_a_node_read_its_settings() {
    machine::reserve(3);
    script(&Cluster::start(1, []), include_str!("typos/settings.sh"));
}

/// Addresses in 192.0.2.0/24 are for examples: the namespace has no route there.
#[test]
fn a_node_can_be_prepared_for_another_machine() {
    script(&Cluster::start(1, []), include_str!("typos/other-machine.sh"));
}
