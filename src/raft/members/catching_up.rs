//! How far the members are that lack much data, and how long they will need.
//!
//! A node knows this of itself while it fetches the bodies of a snapshot. The leader knows it of those that lack
//! entries.

use keelfs_net::NodeId;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Instant;

/// A member catches up from when it lacks so many bytes of committed entries, until it lacks less than the next number.
pub const BEHIND_BYTES: u64 = 16 << 20;
pub const CLOSE_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct CatchUp {
    /// The most that the member has lacked.
    pub total_bytes: u64,
    pub remaining_bytes: u64,
    /// At the average speed since then. `None`: it has gained nothing yet.
    pub remaining_seconds: Option<u64>,
}

#[derive(Default)]
pub struct CatchingUp(Mutex<BTreeMap<NodeId, Backlog>>);

struct Backlog {
    since: Instant,
    total: u64,
    remaining: u64,
}

/// Ends the report about a member when it is dropped.
pub struct Copying<'a>(&'a CatchingUp, NodeId);

impl CatchingUp {
    pub fn all(&self) -> BTreeMap<NodeId, CatchUp> {
        self.0.lock().iter().map(|(node, backlog)| (*node, backlog.report())).collect()
    }

    pub fn begin_copy(&self, own: NodeId) -> Copying<'_> {
        Copying(self, own)
    }

    /// `lags`: the bytes that each other member lacks. Those that are not named are forgotten.
    pub fn note_lags(&self, own: NodeId, lags: &BTreeMap<NodeId, u64>) {
        self.0.lock().retain(|node, _| *node == own || lags.get(node) >= Some(&CLOSE_BYTES));
        for (node, bytes) in lags {
            if *bytes >= BEHIND_BYTES || self.0.lock().contains_key(node) {
                self.note(*node, *bytes);
            }
        }
    }

    fn note(&self, node: NodeId, remaining: u64) {
        let mut all = self.0.lock();
        match all.get_mut(&node) {
            Some(backlog) if remaining <= backlog.total => backlog.remaining = remaining,
            _ => drop(all.insert(node, Backlog { since: Instant::now(), total: remaining, remaining })),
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
        self.0.note(self.1, remaining_bytes);
    }
}

impl Drop for Copying<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
