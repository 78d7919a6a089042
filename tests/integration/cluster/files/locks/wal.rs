//! SQLite's WAL mode shares memory through a mapping of the `-shm` file. Before Linux 6.6, that file uses the page
//! cache, so `tests/run/kernels` runs these tests too.

use crate::cluster::shell::script;
use crate::common::Cluster;

/// Holds [L10].
#[test]
fn programs_share_a_database_that_moves_between_mounts() {
    script(&Cluster::start(1, [1]), include_str!("wal.sh"));
}
