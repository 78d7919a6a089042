//! The newest state, for all readers. Reading it never waits.
//!
//! After a batch of applied entries, three things happen in this order: the state is replaced, the tasks that wait for
//! an index are woken, and the proposers get their replies. So a task that was woken for an entry, or has got the reply
//! to it, always finds a state that contains the entry.

use super::history::History;
use arc_swap::ArcSwap;
use keelfs_fs::{ClusterTime, LogIndex, State};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;

/// The number of state hashes that are kept, for comparison with other replicas.
const HASHES_KEPT: usize = 65_536;

/// What the state machine has made visible to the rest of the node.
pub struct Published {
    pub history: History,
    state: ArcSwap<State>,
    /// The index of the last entry in `state`.
    applied: watch::Sender<LogIndex>,
    last_stamp: Mutex<Option<LastStamp>>,
    /// The state's hash after each of the last entries.
    hashes: Mutex<BTreeMap<LogIndex, u128>>,
    /// The last entry with which this process has raised the format of a state that has had files.
    format_raised: Mutex<LogIndex>,
}

/// The last stamped entry that this node has applied. Blank entries and memberships have no stamp. A new leader needs
/// this to count the downtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastStamp {
    /// 0 after a Raft snapshot was loaded, which contains the cluster time, but not which entry has set it.
    pub index: u64,
    /// For an unknown entry, this is the term of the Raft snapshot's last entry, which may be later.
    pub term: u64,
    pub cluster: ClusterTime,
    /// When the entry was applied here.
    pub at: Instant,
}

impl Published {
    pub fn new(state: State) -> Published {
        let applied = state.applied();
        let hashes = Mutex::new(BTreeMap::from([(applied, state.hash())]));
        Published {
            history: History::new(applied),
            state: ArcSwap::from_pointee(state),
            applied: watch::Sender::new(applied),
            last_stamp: Mutex::default(),
            hashes,
            format_raised: Mutex::default(),
        }
    }

    pub fn state(&self) -> Arc<State> {
        self.state.load_full()
    }

    pub fn applied(&self) -> LogIndex {
        *self.applied.borrow()
    }

    pub fn watch(&self) -> watch::Receiver<LogIndex> {
        self.applied.subscribe()
    }

    /// Whether anybody waits for a newer state. If nobody does, a follower may put off applying entries. Every receiver
    /// from [`Published::watch`] counts as waiting.
    pub fn is_awaited(&self) -> bool {
        self.applied.receiver_count() > 0
    }

    /// `hashes` contains the hash after each entry of the batch, in order.
    pub fn publish(&self, state: &State, hashes: &[(LogIndex, u128)]) {
        {
            let mut kept = self.hashes.lock();
            kept.extend(hashes.iter().copied());
            while kept.len() > HASHES_KEPT {
                kept.pop_first();
            }
        }
        self.state.store(Arc::new(state.clone()));
        self.applied.send_replace(state.applied());
    }

    pub fn set_format_raised(&self, index: LogIndex) {
        *self.format_raised.lock() = index;
    }

    /// A start from a Raft snapshot before this index may replay entries by the rules of an older format.
    pub fn format_raised(&self) -> LogIndex {
        *self.format_raised.lock()
    }

    pub fn last_stamp(&self) -> Option<LastStamp> {
        *self.last_stamp.lock()
    }

    /// Call this before publishing the state that results from the entry, so that a task that has waited for the entry
    /// finds no older stamp.
    pub fn set_last_stamp(&self, stamp: LastStamp) {
        *self.last_stamp.lock() = Some(stamp);
    }

    /// The state's hash after entry `index`, if that is one of the last applied entries.
    pub fn hash_at(&self, index: LogIndex) -> Option<u128> {
        self.hashes.lock().get(&index).copied()
    }

    /// Wait until `index` has been applied; `false` if the deadline passed first.
    pub async fn wait(&self, index: LogIndex, deadline: Instant) -> bool {
        let mut applied = self.watch();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(tokio::time::timeout_at(deadline.into(), reached).await, Ok(Ok(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hashes_are_kept_by_index_also_after_a_gap() {
        let mut state = State::new();
        let published = Published::new(state.clone());
        let mut hashes = Vec::new();
        for index in 1..=10 {
            state.skip(LogIndex(index));
            hashes.push((LogIndex(index), u128::from(index) << 64));
        }
        published.publish(&state, &hashes);
        assert_eq!(published.hash_at(LogIndex(7)), Some(7 << 64));
        assert_eq!(published.hash_at(LogIndex(11)), None);
        assert!(published.wait(LogIndex(10), Instant::now()).await);
        assert!(!published.wait(LogIndex(11), Instant::now()).await);
        state.skip(LogIndex(50));
        published.publish(&state, &[(LogIndex(50), 1)]);
        assert_eq!((published.hash_at(LogIndex(7)), published.hash_at(LogIndex(50))), (Some(7 << 64), Some(1)));
    }

    #[test]
    fn only_the_last_hashes_are_kept() {
        let published = Published::new(State::new());
        let many = HASHES_KEPT as u64 + 5;
        let hashes: Vec<_> = (0..many).map(|index| (LogIndex(index), index.into())).collect();
        published.publish(&State::new(), &hashes);
        assert_eq!((published.hash_at(LogIndex(4)), published.hash_at(LogIndex(5))), (None, Some(5)));
        assert_eq!(published.hash_at(LogIndex(many - 1)), Some((many - 1).into()));
    }
}
