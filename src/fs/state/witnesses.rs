//! Which nodes are witnesses, and which bodies they may free. Since format 14.

use crate::LogIndex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The state has this record from the first witness on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witnesses {
    /// Includes removed witnesses, which would otherwise take themselves for data nodes.
    pub(crate) nodes: BTreeSet<u64>,
    /// Witnesses need no body up to this index. Never falls.
    pub(crate) horizon: LogIndex,
    /// For each data node, the index of the newest Raft snapshot that it has reported.
    pub(crate) covered: BTreeMap<u64, LogIndex>,
    /// The last membership entry since the first witness.
    pub(crate) membership: LogIndex,
}
