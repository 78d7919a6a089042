//! The progress of members that are catching up: how much data they lack, and how long they will need for it.
//!
//! There are two sources. A node that installs a snapshot knows how many bytes of bodies it must still fetch. The
//! leader knows how many bytes of entries each follower lacks.

use keelfs_net::NodeId;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Instant;

/// A member begins to count as catching up when it lacks so many bytes of committed entries.
pub const BEHIND_BYTES: u64 = 16 << 20;
/// A member has caught up when it lacks fewer bytes than this.
pub const CLOSE_BYTES: u64 = 4 << 20;

/// The progress of one member that is catching up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct CatchUp {
    /// The most that the member has lacked.
    pub total_bytes: u64,
    pub remaining_bytes: u64,
    /// An estimate from the average speed since the member lacked most. `None`: it has gained nothing yet.
    pub remaining_seconds: Option<u64>,
}

/// The members that are catching up, as far as this node knows.
#[derive(Default)]
pub struct CatchingUp {
    backlogs: Mutex<BTreeMap<NodeId, Backlog>>,
}

/// What one member lacks, in bytes.
struct Backlog {
    /// When the member lacked `total`, the most so far.
    since: Instant,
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

    /// Record how many bytes each other member lacks. Members that are not in `lags`, or have caught up, are forgotten.
    pub fn note_lags(&self, own: NodeId, lags: &BTreeMap<NodeId, u64>) {
        let still_lags = |node: &NodeId| lags.get(node).is_some_and(|bytes| *bytes >= CLOSE_BYTES);
        self.backlogs.lock().retain(|node, _| *node == own || still_lags(node));
        for (node, bytes) in lags {
            if *bytes >= BEHIND_BYTES || self.backlogs.lock().contains_key(node) {
                self.note(*node, *bytes);
            }
        }
    }

    /// Record what a member lacks now. If that is more than ever before, the estimate starts again.
    fn note(&self, node: NodeId, remaining: u64) {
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
        let seconds = self.since.elapsed().as_secs_f64() * self.remaining as f64 / gained as f64;
        let remaining_seconds = (gained > 0).then_some(seconds.ceil() as u64);
        CatchUp { total_bytes: self.total, remaining_bytes: self.remaining, remaining_seconds }
    }
}

impl Copying<'_> {
    pub fn note(&self, remaining_bytes: u64) {
        self.catching_up.note(self.own, remaining_bytes);
    }
}

impl Drop for Copying<'_> {
    fn drop(&mut self) {
        self.catching_up.backlogs.lock().remove(&self.own);
    }
}
