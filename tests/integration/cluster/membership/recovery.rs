//! After `keelfs recover`, there is one cluster. Holds [R1].

use crate::cluster::shell::script;
use crate::common::{Cluster, machine};

#[test]
fn the_old_nodes_stop_and_clients_never_choose_them() {
    machine::reserve(4);
    script(&Cluster::start(3, []), include_str!("recovery/old-nodes.sh"));
}

#[test]
fn a_new_cluster_has_all_features_at_once() {
    machine::reserve(4);
    script(&Cluster::start(1, []), include_str!("recovery/new-cluster.sh"));
}
