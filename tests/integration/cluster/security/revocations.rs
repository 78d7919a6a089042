//! The ledger of keys, as `keelfs invite` and `keelfs status` show it.

use crate::cluster::shell::script;
use crate::common::Cluster;

/// Holds [K1].
#[test]
fn revocations_spread_and_are_never_undone() {
    script(&Cluster::start_with(3, [1], &["--tls"]), include_str!("revocations.sh"));
}

#[test]
fn revoking_the_former_host_of_a_node_spares_its_new_keys() {
    script(&Cluster::start_with(3, [1], &["--tls"]), include_str!("moved-node.sh"));
}
