//! The nodes to which this leader has given a lease.
//!
//! An entry may be shown to anybody only when every holder of a lease has heard it, or the holder's lease has ended.

use keelfs_net::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A node that has not heard a committed entry for so long gets no longer lease. Otherwise a network that loses
/// messages in one direction would delay every change.
const HEARING_TIME: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Holders {
    /// By node, and by the run of its process: a restarted node has forgotten which answers its clients keep.
    holders: BTreeMap<(NodeId, u64), Holder>,
}

struct Holder {
    heard: u64,
    until: Instant,
    /// Since when a committed entry waits for it.
    late_since: Option<Instant>,
}

impl Holders {
    /// The holder has heard entries up to `heard`. Give it a lease, or extend the one that it has, unless entries wait
    /// for it. Returns its end. A new holder answers nothing before it has applied all entries up to `last`, so it need
    /// not hear them.
    pub fn renew(&mut self, holder: (NodeId, u64), heard: u64, last: u64, until: Instant, now: Instant) -> Instant {
        self.holders.retain(|_, holder| holder.until > now);
        let holder = self.holders.entry(holder).or_insert(Holder { heard: last, until, late_since: None });
        holder.heard = holder.heard.max(heard);
        if holder.late_since.is_none_or(|since| now < since + HEARING_TIME) {
            holder.until = holder.until.max(until);
        }
        holder.until
    }

    /// The holder has heard entries up to here. Its lease stays as it is.
    pub fn hear(&mut self, holder: (NodeId, u64), heard: u64) {
        self.holders.entry(holder).and_modify(|holder| holder.heard = holder.heard.max(heard));
    }

    pub fn remove(&mut self, holder: (NodeId, u64)) {
        self.holders.remove(&holder);
    }

    /// The last entry up to `committed` that all holders have heard.
    pub fn heard_by_all(&mut self, committed: u64, now: Instant) -> u64 {
        let mut heard = committed;
        for holder in self.holders.values_mut().filter(|holder| holder.until > now) {
            heard = heard.min(holder.heard);
            if holder.heard < committed {
                holder.late_since.get_or_insert(now);
            } else {
                holder.late_since = None;
            }
        }
        heard
    }

    /// The nodes that have a lease now.
    pub fn nodes(&self, now: Instant) -> impl Iterator<Item = NodeId> + '_ {
        self.holders.iter().filter(move |(_, holder)| holder.until > now).map(|((node, _), _)| *node)
    }

    /// When the next lease ends, and when the last one does.
    pub fn ends(&self, now: Instant) -> Option<(Instant, Instant)> {
        let ends = || self.holders.values().map(|holder| holder.until).filter(|until| *until > now);
        Some((ends().min()?, ends().max()?))
    }
}
