//! LMDB shares memory through a mapping of its lock file.

use crate::cluster::shell::script;
use crate::common::{Cluster, kernel};

/// Holds [L10].
#[test]
fn a_database_is_open_on_one_mount_at_a_time() {
    script(&Cluster::start(1, [1]), &kernel::with_optional_mappings(include_str!("lmdb.sh")));
}
