//! Which nodes are witnesses, and which bodies they may free. Since format 14.

use crate::LogIndex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witnesses {
    /// A node learns from this set whether it is a witness. So removed witnesses stay in the set: they would otherwise
    /// take themselves for data nodes.
    pub(crate) nodes: BTreeSet<u64>,
    /// Witnesses need no body up to this index. The horizon never falls.
    pub(crate) horizon: LogIndex,
    /// For each data node, the index of the newest Raft snapshot that it has reported.
    pub(crate) covered: BTreeMap<u64, LogIndex>,
    /// The last entry that has changed the members, or 0 if there was none since this record exists.
    pub(crate) membership: LogIndex,
}
