//! A lock has one holder, whatever programs are around it. Holds [L12].

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn a_write_that_waits_in_a_node_does_not_reach_the_next_holder() {
    script(&Cluster::start(3, []), include_str!("holders/late-write.sh"));
}

#[test]
fn processes_in_other_sessions_end_with_the_lock_unless_they_are_daemons() {
    script(&Cluster::start(1, []), include_str!("holders/sessions.sh"));
}

#[test]
fn a_signal_for_a_reload_does_not_reach_the_workers() {
    script(&Cluster::start(1, []), include_str!("holders/reload.sh"));
}

#[test]
fn a_restore_ends_the_holders_of_replaced_files_and_revives_no_published_file() {
    script(&Cluster::start(1, [1]), include_str!("holders/restore.sh"));
}

#[test]
fn a_prompt_gets_its_answer_in_an_interactive_shell() {
    script(&Cluster::start(1, []), include_str!("holders/prompt.sh"));
}
