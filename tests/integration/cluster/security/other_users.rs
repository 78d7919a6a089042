//! What the other users of a machine can reach.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn a_port_without_certificates_serves_only_root_and_the_user_of_the_node() {
    script(&Cluster::start(1, [1]), include_str!("other_users/ports.sh"));
}

#[test]
fn redirected_secrets_are_private() {
    script(&Cluster::start_with(1, [], &["--tls"]), include_str!("other_users/redirected.sh"));
}
