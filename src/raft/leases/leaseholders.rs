//! The nodes to which this leader has given a lease.
//!
//! A leaseholder is *late* while a committed entry waits for it. A node that cannot keep up must not delay changes for
//! long. So its lease is not extended while it stays late, and after that lease has ended, the node gets no new one
//! until it has caught up.

use keelfs_net::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The lease of a node that has been late for so long is not extended. Otherwise a node whose requests reach the
/// leader, but which receives no entries, would keep its lease and block every change.
const HEARING_TIME: Duration = Duration::from_millis(100);

/// A restarted node is a new leaseholder, because it has forgotten which answers its clients cache. The lease of its
/// previous run may last for a while beside the new one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseholderId {
    pub node: NodeId,
    pub run: u64,
}

#[derive(Default)]
pub struct Leaseholders {
    leaseholders: BTreeMap<LeaseholderId, Leaseholder>,
    /// The nodes whose lease has ended while they were late, each with the entry that it must hear before it gets a new
    /// lease.
    behind: BTreeMap<NodeId, u64>,
}

struct Leaseholder {
    heard: u64,
    until: Instant,
    late_since: Option<Instant>,
}

impl Leaseholders {
    /// Give a node a lease until `until`, or extend its lease. Returns the end of the node's lease, which is `now` if
    /// it has none.
    ///
    /// A new leaseholder answers nothing before it has applied `log_end`, the last entry of the leader's log. So it
    /// needs to hear only later entries.
    pub fn renew(&mut self, id: LeaseholderId, heard: u64, log_end: u64, until: Instant, now: Instant) -> Instant {
        self.remove_ended(log_end, now);

        // Each refusal notes the present end of the log, so the node must catch up between two of its requests. If the
        // asking run has a lease, the note is about another run of the node, and so is ignored.
        let must_hear = self.behind.remove(&id.node);
        let is_still_behind = must_hear.is_some_and(|must_hear| heard < must_hear);
        let has_lease = self.leaseholders.contains_key(&id);
        if is_still_behind && !has_lease {
            self.behind.insert(id.node, log_end);
            return now;
        }

        let leaseholder =
            self.leaseholders.entry(id).or_insert(Leaseholder { heard: log_end, until, late_since: None });
        leaseholder.heard = leaseholder.heard.max(heard);
        let is_late_for_too_long = leaseholder.late_since.is_some_and(|since| now >= since + HEARING_TIME);
        if !is_late_for_too_long {
            leaseholder.until = leaseholder.until.max(until);
        }
        leaseholder.until
    }

    fn remove_ended(&mut self, log_end: u64, now: Instant) {
        for (id, leaseholder) in self.leaseholders.extract_if(.., |_, leaseholder| leaseholder.until <= now) {
            if leaseholder.late_since.is_some() {
                self.behind.insert(id.node, log_end);
            }
        }
    }

    pub(crate) fn record_heard(&mut self, id: LeaseholderId, heard: u64) {
        if let Some(leaseholder) = self.leaseholders.get_mut(&id) {
            leaseholder.heard = leaseholder.heard.max(heard);
        }
    }

    pub fn remove(&mut self, id: LeaseholderId) {
        self.leaseholders.remove(&id);
    }

    /// The last entry up to `committed` that all leaseholders have heard. As a side effect, this updates which of them
    /// are late.
    pub(crate) fn heard_by_all(&mut self, committed: u64, now: Instant) -> u64 {
        let mut heard = committed;
        for leaseholder in self.leaseholders.values_mut().filter(|leaseholder| leaseholder.until > now) {
            heard = heard.min(leaseholder.heard);
            if leaseholder.heard < committed {
                leaseholder.late_since.get_or_insert(now);
            } else {
                leaseholder.late_since = None;
            }
        }
        heard
    }

    pub fn nodes(&self, now: Instant) -> impl Iterator<Item = NodeId> + '_ {
        self.leaseholders.iter().filter(move |(_, leaseholder)| leaseholder.until > now).map(|(id, _)| id.node)
    }

    pub fn ends(&self, now: Instant) -> impl Iterator<Item = Instant> + '_ {
        self.leaseholders.values().map(|leaseholder| leaseholder.until).filter(move |until| *until > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_was_late_gets_no_lease_until_it_has_caught_up() {
        let (mut leaseholders, start) = (Leaseholders::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let id = LeaseholderId { node: 2, run: 0 };
        leaseholders.renew(id, 5, 5, at(1), at(0));
        assert_eq!(leaseholders.heard_by_all(6, at(0)), 5);
        assert_eq!(leaseholders.renew(id, 5, 7, at(2), at(1)), at(1));
        assert_eq!(leaseholders.heard_by_all(8, at(1)), 8);
        assert_eq!(leaseholders.renew(id, 7, 8, at(2), at(1)), at(2));
    }
}
