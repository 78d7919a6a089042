//! Two data nodes and a witness. The scripts cover each row of the table of failures in docs/witness.md.

use crate::cluster::shell::script;
use crate::common::{Cluster, machine};

/// The scripts create a cluster of their own, on the free addresses.
fn run(text: &str) {
    machine::reserve(5);
    script(&Cluster::start(1, []), &format!("{}{text}", include_str!("functions.sh")));
}

#[test]
fn any_two_nodes_are_a_majority() {
    run(include_str!("majority.sh"));
}

/// Holds [D10].
#[test]
fn nothing_is_lost_when_nodes_fail_in_turn() {
    run(include_str!("in-turn.sh"));
}

#[test]
fn a_full_witness_refuses_growth() {
    run(include_str!("full.sh"));
}

#[test]
fn nodes_of_both_kinds_are_replaced_and_removed() {
    run(include_str!("members.sh"));
}

#[test]
fn only_a_ready_data_node_with_a_vote_is_made_the_leader() {
    run(include_str!("lead.sh"));
}

#[test]
fn older_data_needs_an_intact_data_node() {
    run(include_str!("losses.sh"));
}

#[test]
#[ignore = "writes 4 GiB to each of three nodes; scripts/check --long runs it"]
fn a_witness_stays_small() {
    run(include_str!("size.sh"));
}
