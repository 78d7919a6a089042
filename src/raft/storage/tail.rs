//! The last entries of the log, decoded, in memory.
//!
//! An entry is read several times right after it was appended: once to apply it, and once for each peer. Without this
//! cache, each read would cost a disk read, a checksum and a decoding.

use crate::base::types::{Entry, body_length};
use openraft::EntryPayload;
use std::collections::VecDeque;

const TAIL_BYTES_MAX: usize = 16 << 20;
const TAIL_ENTRIES_MAX: usize = 8192;

/// Contiguous entries, up to the last one of the log.
#[derive(Default)]
pub struct Tail {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Tail {
    /// If the entry does not follow the last one, as after the install of a Raft snapshot, all earlier entries are
    /// dropped.
    pub fn push(&mut self, entry: Entry) {
        if self.entries.back().is_some_and(|last| last.log_id.index + 1 != entry.log_id.index) {
            *self = Tail::default();
        }
        self.bytes += weight(&entry);
        self.entries.push_back(entry);
        while self.bytes > TAIL_BYTES_MAX || self.entries.len() > TAIL_ENTRIES_MAX {
            self.bytes -= self.entries.pop_front().map_or(0, |entry| weight(&entry));
        }
    }

    pub fn truncate_from(&mut self, index: u64) {
        while let Some(last) = self.entries.pop_back_if(|last| last.log_id.index >= index) {
            self.bytes -= weight(&last);
        }
    }

    /// Entries from `from` up to `to` (exclusive): as many as `bytes_max` allows, but at least one. `None`: the range
    /// is empty, or the entry `from` is not in memory.
    pub fn get(&self, from: u64, to: u64, bytes_max: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.log_id.index;
        let skip = usize::try_from(from.checked_sub(first)?).ok()?;
        let count = usize::try_from(to.checked_sub(from)?).ok()?;
        let mut found = Vec::new();
        let mut bytes = 0;
        for entry in self.entries.iter().skip(skip).take(count) {
            bytes += weight(entry);
            if bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        (!found.is_empty()).then_some(found)
    }
}

/// The size of an entry in bytes, for limits. It is never zero.
pub fn weight(entry: &Entry) -> usize {
    const ENTRY_BYTES: usize = 64;
    let payload_bytes = match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.command.len() + body_length(&proposal.body) as usize,
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    ENTRY_BYTES + payload_bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::log_id;
    use keelfs_log::EntryId;

    fn blank(index: u64) -> Entry {
        Entry { log_id: log_id(EntryId { term: 1, node: 1, index }), payload: EntryPayload::Blank }
    }

    fn indexes(found: Option<Vec<Entry>>) -> Option<Vec<u64>> {
        found.map(|entries| entries.iter().map(|entry| entry.log_id.index).collect())
    }

    #[test]
    fn it_contains_the_end_of_the_log() {
        let mut tail = Tail::default();
        (10..20).for_each(|index| tail.push(blank(index)));
        assert_eq!(indexes(tail.get(12, 15, usize::MAX)), Some(vec![12, 13, 14]));
        assert_eq!(indexes(tail.get(12, 15, 1)), Some(vec![12]), "at least one");
        assert_eq!(indexes(tail.get(12, 15, 2 * weight(&blank(0)))), Some(vec![12, 13]));
        assert_eq!(indexes(tail.get(9, 15, usize::MAX)), None, "before the first");
        assert_eq!(indexes(tail.get(20, 25, usize::MAX)), None, "after the last");
        tail.truncate_from(15);
        assert_eq!(indexes(tail.get(14, 20, usize::MAX)), Some(vec![14]));
        // After an installed Raft snapshot, the log continues at another index.
        tail.push(blank(100));
        assert_eq!(indexes(tail.get(14, 20, usize::MAX)), None);
        assert_eq!(indexes(tail.get(100, 101, usize::MAX)), Some(vec![100]));
        tail.truncate_from(0);
        assert_eq!(tail.bytes, 0);
    }

    #[test]
    fn it_is_bounded() {
        let mut tail = Tail::default();
        (0..2 * TAIL_ENTRIES_MAX as u64).for_each(|index| tail.push(blank(index)));
        assert_eq!(tail.entries.len(), TAIL_ENTRIES_MAX);
        assert_eq!(tail.bytes, TAIL_ENTRIES_MAX * weight(&blank(0)));
    }
}
