//! Which nodes are witnesses, and which bodies they may free. Since format 14.
//!
//! A witness is a voter that keeps the data of a write only until enough data nodes have it. `commands/witnesses.rs`
//! changes this record.

use crate::LogIndex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The record about witnesses. The state has this record once the first witness has got its id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witnesses {
    /// The ids of all witnesses. Removed witnesses stay in the set, because they would otherwise take themselves for
    /// data nodes.
    pub(crate) nodes: BTreeSet<u64>,
    /// Witnesses need no body up to this index. The horizon never falls.
    pub(crate) horizon: LogIndex,
    /// For each data node, the index of the newest Raft snapshot that it has reported.
    pub(crate) covered: BTreeMap<u64, LogIndex>,
    /// The last membership entry since the first witness.
    pub(crate) membership: LogIndex,
}
