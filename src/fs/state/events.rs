//! The events of the last entry. They are neither hashed nor exported, and no command depends on them.

use crate::fs::{Event, LogIndex};
use crate::limits::ENTRY_EVENTS_BYTES_MAX;

#[derive(Clone, Default)]
pub(in crate::fs) struct Events {
    pub(in crate::fs) list: Vec<Event>,
    bytes: usize,
    /// An event could not be recorded, so a rescan stands for all of them.
    pub(in crate::fs) is_incomplete: bool,
}

impl Events {
    pub(in crate::fs) fn add(&mut self, event: Event) {
        self.bytes = self.bytes.saturating_add(event.bytes());
        self.is_incomplete |= self.bytes > ENTRY_EVENTS_BYTES_MAX;
        self.list.push(event);
    }

    pub(in crate::fs) fn take(&mut self, index: LogIndex) -> Vec<Event> {
        let Events { list, is_incomplete, .. } = std::mem::take(self);
        if is_incomplete { vec![Event::rescan(index)] } else { list }
    }
}
