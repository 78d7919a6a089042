//! The index: the position on the disk of every entry and every body.
//!
//! Each entry of the Raft log has a *slot*, which takes 40 bytes of memory. A purge removes the slot, and moves the
//! body to a map of bodies.
//!
//! Imports are always in that map, even if an entry with the same index has a slot. For example, a follower has an
//! entry 42 that was never committed. To install a Raft snapshot, it imports the body of the committed entry 42. Its
//! own entry 42 is then truncated, which removes the slot, but must not remove the import.
//!
//! An entry or an import enters the index when it is queued, with an *unwritten* position, which the writer fills in
//! later. A written body that is truncated or replaced goes to [`Index::dead`]. The index does not know which bodies
//! files use, so it counts each body in the map as live until a caller removes that body.

use std::collections::{BTreeMap, VecDeque};

use crate::entry::EntryId;
use crate::segment::format::{Position, RecordKind};

#[derive(Clone, Copy, Debug)]
pub struct Slot {
    pub term: u64,
    pub node: u64,
    /// The value of [`Index::total_bytes`] right after this entry was pushed.
    total_bytes: u64,
    pub position: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyPosition {
    /// An entry or an import.
    pub kind: RecordKind,
    pub position: Position,
}

/// Counts the purged and the imported bodies that the index lists in one segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LiveBodies {
    pub bodies: u64,
    /// The bytes of their whole records.
    pub bytes: u64,
}

/// Invariants:
///
/// * `slots[i]` is entry `first + i`; the log has no holes.
/// * `first` is greater than the index of `purged`.
/// * An unwritten position belongs to a queued record. Reads find its bytes in [`Memory`](super::queue::Memory).
/// * `live_by_segment[s]` counts those written bodies in `bodies` that are in segment `s`.
#[derive(Default)]
pub struct Index {
    pub purged: Option<EntryId>,
    first: u64,
    slots: VecDeque<Slot>,
    /// The purged and the imported bodies, by log index.
    bodies: BTreeMap<u64, BodyPosition>,
    live_by_segment: BTreeMap<u32, LiveBodies>,
    /// Written bodies that are dead, and whose space is not released yet.
    pub dead: Vec<Position>,
    /// Bytes of all entries that were pushed since the log was opened.
    total_bytes: u64,
}

impl Index {
    /// Equal to [`next`](Self::next) if the log is empty.
    pub fn first(&self) -> u64 {
        self.first
    }

    pub fn next(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    pub fn begin_at(&mut self, index: u64) {
        assert!(self.slots.is_empty() && self.purged.is_none());
        self.first = index;
    }

    pub fn slot(&self, index: u64) -> Option<&Slot> {
        let offset = index.checked_sub(self.first)?;
        self.slots.get(usize::try_from(offset).ok()?)
    }

    /// The id of an entry of the log, or of the purge point.
    pub fn id(&self, index: u64) -> Option<EntryId> {
        match self.slot(index) {
            Some(slot) => Some(EntryId { term: slot.term, node: slot.node, index }),
            None => self.purged.filter(|purged| purged.index == index),
        }
    }

    /// The last entry, or the purge point if the log is empty.
    pub fn last(&self) -> Option<EntryId> {
        self.next().checked_sub(1).and_then(|index| self.id(index))
    }

    pub fn push(&mut self, id: EntryId, position: Position) {
        self.total_bytes += entry_bytes(&position);
        self.slots.push_back(Slot { term: id.term, node: id.node, total_bytes: self.total_bytes, position });
    }

    pub fn truncate(&mut self, next: u64) {
        let keep = next.saturating_sub(self.first) as usize;
        for slot in self.slots.drain(keep.min(self.slots.len())..) {
            if slot.position.is_written() && slot.position.body_bytes > 0 {
                self.dead.push(slot.position);
            }
        }
    }

    pub fn purge(&mut self, upto: EntryId) {
        while self.first <= upto.index
            && let Some(slot) = self.slots.pop_front()
        {
            self.keep_body(self.first, slot.position);
            self.first += 1;
        }
        // After the installation of a Raft snapshot, `upto` may be beyond the last slot.
        self.first = self.first.max(upto.index + 1);
        self.purged = Some(upto);
        // `slots` is a ring buffer: as entries come and go, even a short log touches every page of its capacity.
        // Without shrinking, it would occupy as much RAM as the longest log so far.
        self.slots.shrink_to(2 * self.slots.len());
    }

    /// If an import with that index exists, the entry's own body is dead: an import is always the committed body, and
    /// may replace a damaged one.
    fn keep_body(&mut self, index: u64, position: Position) {
        if position.body_bytes == 0 {
            return;
        }
        if self.bodies.contains_key(&index) {
            self.add_dead(position);
        } else {
            self.set_body(index, BodyPosition { kind: RecordKind::Entry, position });
        }
    }

    fn add_dead(&mut self, position: Position) {
        if position.is_written() {
            self.dead.push(position);
        }
    }

    /// The purged or imported body with this index. The body of an entry in the Raft log is in its slot instead.
    pub fn body(&self, index: u64) -> Option<BodyPosition> {
        self.bodies.get(&index).copied()
    }

    pub fn bodies(&self, from: u64, to: u64, count: usize) -> Vec<(u64, BodyPosition)> {
        // `BTreeMap::range` would panic on a reversed range.
        if from < to {
            self.bodies.range(from..to).take(count).map(|(index, body)| (*index, *body)).collect()
        } else {
            Vec::new()
        }
    }

    /// A previous body with this index becomes dead.
    pub(crate) fn set_body(&mut self, index: u64, body: BodyPosition) {
        self.discard_body(index);
        self.count_in_segment(body.position, 1);
        self.bodies.insert(index, body);
    }

    pub(crate) fn discard_body(&mut self, index: u64) {
        if let Some(old) = self.take_body(index) {
            self.add_dead(old);
        }
    }

    /// Remove a body without adding it to the list of dead bodies. The caller frees the space at the returned position.
    pub(crate) fn take_body(&mut self, index: u64) -> Option<Position> {
        let old = self.bodies.remove(&index)?;
        self.count_in_segment(old.position, -1);
        Some(old.position)
    }

    /// `change` is 1 for an added body, and -1 for a removed one.
    fn count_in_segment(&mut self, position: Position, change: i64) {
        if !position.is_written() {
            return;
        }
        let live = self.live_by_segment.entry(position.segment).or_default();
        live.bodies = live.bodies.saturating_add_signed(change);
        live.bytes = live.bytes.saturating_add_signed(change * position.record_bytes() as i64);
        if live.bodies == 0 {
            self.live_by_segment.remove(&position.segment);
        }
    }

    pub fn live_in(&self, segment: u32) -> Option<LiveBodies> {
        self.live_by_segment.get(&segment).copied()
    }

    pub(crate) fn set_entry_position(&mut self, index: u64, position: Position) {
        if index >= self.first {
            let Some(slot) = self.slots.get_mut((index - self.first) as usize) else { return };
            // Usually the previous position is unwritten. But after a repair, it is the damaged record, which is dead
            // now.
            let previous = std::mem::replace(&mut slot.position, position);
            if previous.body_bytes > 0 {
                self.add_dead(previous);
            }
        } else if position.body_bytes > 0 {
            // The entry was purged while it was queued, so its body is in the map. If the body has since been removed
            // from the map, or replaced by an import, the written body is dead.
            match self.body(index) {
                Some(body) if body.kind == RecordKind::Entry => {
                    self.set_body(index, BodyPosition { kind: RecordKind::Entry, position })
                }
                _ => self.add_dead(position),
            }
        }
    }

    /// The first segment that holds an entry of the log; `None` if no entry is written yet. That need not be the
    /// segment of the first slot: if the first entry was damaged, its intact copy was appended behind later entries.
    pub(crate) fn first_segment(&self) -> Option<u32> {
        self.slots.iter().filter(|slot| slot.position.is_written()).map(|slot| slot.position.segment).min()
    }

    pub fn next_stored(&self, from: u64) -> Option<u64> {
        let next_entry = Some(from.max(self.first)).filter(|index| *index < self.next());
        let next_body = self.bodies.range(from..).next().map(|(index, _)| *index);
        next_entry.into_iter().chain(next_body).min()
    }

    /// Total bytes of the entries of the Raft log after `index`. Entries that were appended and truncated between two
    /// remaining entries count too.
    pub fn bytes_since(&self, index: u64) -> u64 {
        let total_before = match (self.slot(index), self.slots.front()) {
            (Some(slot), _) => slot.total_bytes,
            // `index` is purged, so all entries count, including the first.
            (None, Some(first)) if index < self.first => first.total_bytes - entry_bytes(&first.position),
            _ => return 0,
        };
        self.slots.back().map_or(0, |last| last.total_bytes - total_before)
    }
}

/// Bytes of the record of an entry, without padding.
fn entry_bytes(position: &Position) -> u64 {
    position.head_bytes() as u64 + position.command_bytes as u64 + position.body_bytes as u64
}
