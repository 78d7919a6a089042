//! The progress of members that are catching up: how much data they lack, and how long they will need for it.
//!
//! A node that installs a Raft snapshot knows how many bytes of bodies it must still fetch. The leader knows how many
//! bytes of entries each follower lacks.

use keelfs_net::NodeId;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Instant;

/// A member begins to count as catching up when it lacks so many bytes of committed entries.
pub const BEHIND_BYTES: u64 = 16 << 20;
/// A member has caught up when it lacks fewer bytes than this.
pub const CLOSE_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct CatchUp {
    /// The most bytes that the member has lacked since it began to catch up.
    pub total_bytes: u64,
    pub remaining_bytes: u64,
    /// An estimate from the average speed since the member lacked `total_bytes`. `None`: it has made no progress yet.
    pub remaining_seconds: Option<u64>,
}

#[derive(Default)]
pub struct CatchingUp {
    backlogs: Mutex<BTreeMap<NodeId, Backlog>>,
}

/// What one member lacks, in bytes.
struct Backlog {
    /// When the member lacked `total`.
    since: Instant,
    /// The highest value that `remaining` has had.
    total: u64,
    remaining: u64,
}

/// Records the progress of this node while it fetches bodies. Dropping it removes the node's backlog.
pub struct Copying<'a> {
    catching_up: &'a CatchingUp,
    own: NodeId,
}

impl CatchingUp {
    pub fn all(&self) -> BTreeMap<NodeId, CatchUp> {
        self.backlogs.lock().iter().map(|(node, backlog)| (*node, backlog.report())).collect()
    }

    pub fn begin_copy(&self, own: NodeId) -> Copying<'_> {
        Copying { catching_up: self, own }
    }

    /// As the leader, record how many bytes each other member lacks.
    pub fn record_lags(&self, own: NodeId, lags: &BTreeMap<NodeId, u64>) {
        // This node's own backlog belongs to `Copying`.
        let still_lags = |node: &NodeId| lags.get(node).is_some_and(|bytes| *bytes >= CLOSE_BYTES);
        self.backlogs.lock().retain(|node, _| *node == own || still_lags(node));

        for (node, bytes) in lags {
            if *bytes >= BEHIND_BYTES || self.backlogs.lock().contains_key(node) {
                self.set_remaining(*node, *bytes);
            }
        }
    }

    /// If the member lacks more than ever before, the estimate starts again.
    fn set_remaining(&self, node: NodeId, remaining: u64) {
        let mut backlogs = self.backlogs.lock();
        match backlogs.get_mut(&node) {
            Some(backlog) if remaining <= backlog.total => backlog.remaining = remaining,
            _ => {
                backlogs.insert(node, Backlog { since: Instant::now(), total: remaining, remaining });
            }
        }
    }
}

impl Backlog {
    fn report(&self) -> CatchUp {
        let gained = self.total - self.remaining;
        let remaining_seconds = (gained > 0).then(|| {
            let seconds = self.since.elapsed().as_secs_f64() * self.remaining as f64 / gained as f64;
            seconds.ceil() as u64
        });
        CatchUp { total_bytes: self.total, remaining_bytes: self.remaining, remaining_seconds }
    }
}

impl Copying<'_> {
    pub fn set_remaining(&self, remaining_bytes: u64) {
        self.catching_up.set_remaining(self.own, remaining_bytes);
    }
}

impl Drop for Copying<'_> {
    fn drop(&mut self) {
        self.catching_up.backlogs.lock().remove(&self.own);
    }
}
