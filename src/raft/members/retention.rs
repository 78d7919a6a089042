//! Which bodies this node must keep.
//!
//! The replicated state says which nodes are witnesses, and where the horizon is (`replica::witnesses`). But a
//! witness's own state may be too old in two cases:
//!
//! * A witness with a full disk cannot store the entry that raises the horizon, and so could never free space.
//! * A new witness may get a Raft snapshot from before it was added, and would take itself for a data node.
//!
//! So the leader also sends the horizon directly to each witness, which uses the higher of the two horizons.

use keelfs_fs::{LogIndex, State};
use keelfs_net::NodeId;
use parking_lot::Mutex;

pub struct Retention {
    own: NodeId,
    /// The highest horizon that a leader has sent. Only witnesses get one.
    from_leader: Mutex<Option<LogIndex>>,
}

impl Retention {
    pub fn new(own: NodeId) -> Retention {
        Retention { own, from_leader: Mutex::default() }
    }

    /// Record a committed horizon that the leader has sent. This also tells the node that it is a witness.
    pub fn record_horizon(&self, horizon: LogIndex) {
        let mut from_leader = self.from_leader.lock();
        *from_leader = Some(horizon).max(*from_leader);
    }

    /// The newest horizon that this witness knows. `None`: this node is a data node.
    pub fn horizon(&self, state: &State) -> Option<LogIndex> {
        let from_state = state.is_witness(self.own).then(|| state.horizon());
        // The node counts as a witness if either source says so.
        from_state.max(*self.from_leader.lock())
    }

    /// This node needs no body below this index.
    pub fn first_needed(&self, state: &State) -> LogIndex {
        LogIndex(self.horizon(state).map_or(0, |horizon| horizon.0 + 1))
    }
}
