//! Disks whose syncs take long.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn slow_disks_stop_neither_reads_nor_an_election() {
    script(&Cluster::start(3, [1, 2]), include_str!("slow.sh"));
}
