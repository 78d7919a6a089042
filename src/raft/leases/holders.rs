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
    /// The nodes whose lease has ended while entries waited for them, and what they must hear before the next one.
    /// Otherwise a node that cannot keep up would delay changes for one lease after another.
    behind: BTreeMap<NodeId, u64>,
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
        let ended = self.holders.extract_if(.., |_, holder| holder.until <= now);
        self.behind.extend(ended.filter(|(_, holder)| holder.late_since.is_some()).map(|((node, _), _)| (node, last)));
        if self.behind.remove(&holder.0).is_some_and(|needed| heard < needed) && !self.holders.contains_key(&holder) {
            self.behind.insert(holder.0, last);
            return now;
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_was_late_gets_no_lease_until_it_has_caught_up() {
        let (mut holders, start) = (Holders::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        holders.renew((2, 0), 5, 5, at(1), at(0));
        assert_eq!(holders.heard_by_all(6, at(0)), 5);
        assert_eq!(holders.renew((2, 0), 5, 7, at(2), at(1)), at(1));
        assert_eq!(holders.heard_by_all(8, at(1)), 8);
        assert_eq!(holders.renew((2, 0), 7, 8, at(2), at(1)), at(2));
    }
}
