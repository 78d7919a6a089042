//! How a leader that serves the cluster badly lets other nodes lead.
//!
//! A leader *gives way* if its disk hangs (`replica::hung_disk`), or if its links only half work
//! (`replica::bad_links`). In the first case, it transfers leadership. But a transfer needs a successor that has all
//! entries, and bad links may never deliver them. So in the second case, the leader becomes *quiet* for some seconds:
//! it sends no heartbeat and no entry, and casts no vote. If the other voters are a connected majority, they elect one
//! of themselves. Otherwise the leader continues in its term.
//!
//! A node that has given way *campaigns last*. Otherwise two bad leaders could replace each other forever. The node can
//! still be elected, because it may be the only one that has all committed entries.
//!
//! Safety depends on none of this: a quiet leader looks like one whose messages are delayed.

use super::settings::Timing;
use super::types::LeaderId;
use parking_lot::Mutex;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A node campaigns last for so long. That outlasts the terms of several other bad leaders.
const MEMORY_TIME: Duration = Duration::from_secs(600);

pub struct GivingWay {
    timing: Timing,
    is_quiet: watch::Sender<bool>,
    /// The last term in which this node has given way, and when.
    last: Mutex<Option<(LeaderId, Instant)>>,
}

impl GivingWay {
    pub fn new(timing: Timing) -> GivingWay {
        GivingWay { timing, is_quiet: watch::Sender::new(false), last: Mutex::default() }
    }

    pub fn record(&self, leader: LeaderId) {
        *self.last.lock() = Some((leader, Instant::now()));
    }

    /// Record that this node works well as `leader`. If it has given way in that term, nobody has taken over.
    pub fn record_recovery(&self, leader: LeaderId) {
        self.last.lock().take_if(|(gave_way, _)| *gave_way == leader);
    }

    /// The term in which this node has given way, if that was recently.
    pub fn recent_term(&self) -> Option<LeaderId> {
        let (leader, at) = (*self.last.lock())?;
        (at.elapsed() < MEMORY_TIME).then_some(leader)
    }

    /// How long this node leaves an election to the other nodes. `None`: it does not campaign last.
    ///
    /// Another node needs one election timeout, or three if it has seen a longer log than its own.
    pub fn campaign_delay(&self) -> Option<Duration> {
        self.recent_term().map(|_| 3 * self.timing.election_max)
    }

    /// Be quiet until `end` resolves, but only for as long as the other nodes may need for an election: a voter lease,
    /// an election timeout, a campaign delay, and the time for the votes.
    pub async fn be_quiet_until(&self, end: impl Future<Output = ()>) {
        self.is_quiet.send_replace(true);
        let _ = tokio::time::timeout(6 * self.timing.election_max, end).await;
        self.is_quiet.send_replace(false);
    }

    pub fn is_quiet(&self) -> bool {
        *self.is_quiet.borrow()
    }

    /// Wait until this node is not quiet.
    pub async fn may_send(&self) {
        if self.is_quiet() {
            // Fails only if the sender is dropped, which `self` owns.
            let _ = self.is_quiet.subscribe().wait_for(|is_quiet| !is_quiet).await;
        }
    }
}
