//! The events of the last applied entry, until the node takes them for its watchers.
//!
//! Events are neither hashed nor exported, and no command depends on them.

use crate::{Event, LogIndex};
use keelfs_base::limits::ENTRY_EVENTS_BYTES_MAX;

#[derive(Clone, Default)]
pub(crate) struct Events {
    pub(crate) list: Vec<Event>,
    bytes: usize,
    /// An event could not be recorded, or the events are too large. Watchers then get a single rescan of the whole tree
    /// instead.
    pub(crate) is_incomplete: bool,
}

impl Events {
    pub(crate) fn add(&mut self, event: Event) {
        self.bytes = self.bytes.saturating_add(event.bytes());
        self.is_incomplete |= self.bytes > ENTRY_EVENTS_BYTES_MAX;
        self.list.push(event);
    }

    /// `index` is the entry that has produced the events.
    pub(crate) fn take(&mut self, index: LogIndex) -> Vec<Event> {
        let Events { list, is_incomplete, .. } = std::mem::take(self);
        if is_incomplete { vec![Event::rescan(index)] } else { list }
    }
}
