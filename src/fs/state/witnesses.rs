//! Which nodes are witnesses, and which data they may free. Since format 14.
//!
//! A *witness* is a voter that keeps the data of a write (the *body* of its log entry) only until enough of the other
//! nodes, the *data nodes*, have it. A witness may free all bodies up to a log index, the *horizon*. The leader raises
//! the horizon when the Raft snapshots of enough data nodes cover a later index. `commands/witnesses.rs` changes this
//! record.

use crate::LogIndex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The record about witnesses. The state has this record once the first witness has got its id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witnesses {
    /// The ids of all witnesses. A node learns from this set whether it is a witness. So removed witnesses stay in the
    /// set: they would otherwise take themselves for data nodes.
    pub(crate) nodes: BTreeSet<u64>,
    /// Witnesses need no body up to this index. The horizon never falls.
    pub(crate) horizon: LogIndex,
    /// For each data node, the index of the newest Raft snapshot that it has reported.
    pub(crate) covered: BTreeMap<u64, LogIndex>,
    /// The last entry that has changed the members, or 0 if there was none since this record exists. A horizon that was
    /// computed before that entry is refused, because other voters have other majorities.
    pub(crate) membership: LogIndex,
}
