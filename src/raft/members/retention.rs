//! Which bodies this node must keep. A data node keeps all *live* bodies, to which some file refers. A witness keeps
//! only the live bodies above the *horizon*, the log index up to which enough data nodes have them
//! (`replica::witnesses`).
//!
//! The state says which nodes are witnesses, and where the horizon is. But a witness's own state may be too old: a full
//! witness cannot accept the entry that would let it free space, and a new one may get a snapshot from before it was
//! added. So the leader also sends the horizon directly to each witness.

use keelfs_fs::{LogIndex, State};
use keelfs_net::NodeId;
use parking_lot::Mutex;

pub struct Retention {
    own: NodeId,
    /// The highest horizon that a leader has sent. Only witnesses get one.
    heard: Mutex<Option<LogIndex>>,
}

impl Retention {
    pub fn new(own: NodeId) -> Retention {
        Retention { own, heard: Mutex::default() }
    }

    /// Note a committed horizon that the leader has sent. This also tells the node that it is a witness.
    pub fn hear(&self, horizon: LogIndex) {
        let mut heard = self.heard.lock();
        *heard = Some(horizon).max(*heard);
    }

    /// The newest horizon that this witness knows. `None`: this node is a data node.
    pub fn horizon(&self, state: &State) -> Option<LogIndex> {
        let applied = state.is_witness(self.own).then(|| state.horizon());
        applied.max(*self.heard.lock())
    }

    /// This node needs no body below this index.
    pub fn first_needed(&self, state: &State) -> LogIndex {
        LogIndex(self.horizon(state).map_or(0, |horizon| horizon.0 + 1))
    }
}
