//! The events that the history keeps, and how an answer for a watcher is built from them.
//!
//! A watcher continues after the last entry of an answer. So an answer ends only between two entries, even if it is
//! full earlier.

use super::waiting::WaitingRequests;
use keelfs_fs::{Event, LogIndex, SessionId};
use keelfs_protocol::{Events, Gap};
use std::collections::VecDeque;

/// An answer is full when its events have so many bytes.
const ANSWER_BYTES: usize = 256 << 10;
/// An answer is also full when so many events were examined for it, even if none of them concerned the watcher.
const EXAMINED_MAX: usize = 10_000;
/// No client has this id.
const NO_SESSION: SessionId = SessionId(0);

/// All data of the history, under one lock.
pub(super) struct KeptEvents {
    /// Oldest first. Each event comes with the session that knows it already, or with [`NO_SESSION`].
    pub(super) events: VecDeque<(SessionId, Event)>,
    pub(super) bytes: usize,
    /// The history has all events of the entries after `complete_after`, up to and including `through`.
    pub(super) complete_after: LogIndex,
    pub(super) through: LogIndex,
    pub(super) waiting: WaitingRequests,
}

impl KeptEvents {
    pub(super) fn empty_after(applied: LogIndex) -> KeptEvents {
        KeptEvents {
            events: VecDeque::new(),
            bytes: 0,
            complete_after: applied,
            through: applied,
            waiting: WaitingRequests::default(),
        }
    }

    /// The next answer for [`History::wait`](super::History::wait), which may be empty.
    pub(super) fn read(&self, top: &[u8], after: LogIndex, except: SessionId) -> Result<Events, Gap> {
        if after < self.complete_after {
            return Err(Gap::Gone { oldest: self.complete_after });
        }
        let first = self.events.partition_point(|(_, event)| event.index <= after);
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut through = after;
        for (examined, (session, event)) in self.events.range(first..).enumerate() {
            let begins_next_entry = event.index > through;
            let is_answer_full = bytes >= ANSWER_BYTES || examined >= EXAMINED_MAX;
            if begins_next_entry && is_answer_full {
                return Ok(Events { events, through });
            }
            through = event.index;
            let is_known_to_watcher = *session == except && except != NO_SESSION;
            if !is_known_to_watcher {
                let before = events.len();
                event.show_below(top, &mut events);
                bytes += events[before..].iter().map(Event::bytes).sum::<usize>();
            }
        }
        // `after` may be ahead of this node, if the watcher got its last answer from another one.
        Ok(Events { events, through: self.through.max(after) })
    }
}
