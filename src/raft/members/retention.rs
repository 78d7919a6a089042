//! Which bodies this node must keep: a data node all live ones, and a witness those above the horizon.
//!
//! A witness also hears its kind and the horizon directly from the leader. Its own state may be too old: a full witness
//! cannot accept the entry that would let it free space, and a new one may get a snapshot from before it was added.

use keelfs_fs::{LogIndex, State};
use keelfs_net::NodeId;
use parking_lot::Mutex;

pub struct Retention {
    own: NodeId,
    heard: Mutex<Option<LogIndex>>,
}

impl Retention {
    pub fn new(own: NodeId) -> Retention {
        Retention { own, heard: Mutex::default() }
    }

    /// This node is a witness, and this horizon is committed.
    pub fn hear(&self, horizon: LogIndex) {
        let mut heard = self.heard.lock();
        *heard = Some(horizon).max(*heard);
    }

    /// `None`: this node is a data node.
    pub fn horizon(&self, state: &State) -> Option<LogIndex> {
        let applied = state.is_witness(self.own).then(|| state.horizon());
        applied.max(*self.heard.lock())
    }

    /// This node needs no body below this index.
    pub fn first_needed(&self, state: &State) -> LogIndex {
        LogIndex(self.horizon(state).map_or(0, |horizon| horizon.0 + 1))
    }
}
