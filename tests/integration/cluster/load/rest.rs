//! A cluster whose mounts are idle.

use crate::cluster::shell::script;
use crate::common::Cluster;

/// Holds [E1], [L6], [V2].
#[test]
fn at_rest_the_log_stands_still_and_caches_stay() {
    script(&Cluster::start(3, [1, 2, 3]), include_str!("rest.sh"));
}
