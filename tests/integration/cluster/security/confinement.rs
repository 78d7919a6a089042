//! Neither a mount option nor an attribute lets a program do more than the kernel would.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn a_read_only_mount_with_notify_is_read_only_through_a_bind_mount() {
    script(&Cluster::start(1, [1]), include_str!("confinement/read-only.sh"));
}

#[test]
fn an_attribute_allows_no_more_than_the_system_call() {
    script(&Cluster::start(1, [1]), include_str!("confinement/attributes.sh"));
}
