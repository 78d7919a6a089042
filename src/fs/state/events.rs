//! The events of the last applied entry. An *event* is a change by path, as `keelfs watch` prints it: "`/a` was
//! written". The events wait here until the node takes them for the clients that watch the tree.
//!
//! Events are part neither of the state's hash nor of Raft snapshots, and no command depends on them.

use crate::{Event, LogIndex};
use keelfs_base::limits::ENTRY_EVENTS_BYTES_MAX;

#[derive(Clone, Default)]
pub(crate) struct Events {
    pub(crate) list: Vec<Event>,
    /// The size of all events in `list`.
    bytes: usize,
    /// An event could not be recorded, or the events are too large. Instead of the list, watchers then get a single
    /// *rescan*: an event which says that anything in the tree may have changed.
    pub(crate) is_incomplete: bool,
}

impl Events {
    pub(crate) fn add(&mut self, event: Event) {
        self.bytes = self.bytes.saturating_add(event.bytes());
        self.is_incomplete |= self.bytes > ENTRY_EVENTS_BYTES_MAX;
        self.list.push(event);
    }

    /// Remove and return the events. `index` is the entry that has produced them.
    pub(crate) fn take(&mut self, index: LogIndex) -> Vec<Event> {
        let Events { list, is_incomplete, .. } = std::mem::take(self);
        if is_incomplete { vec![Event::rescan(index)] } else { list }
    }
}
