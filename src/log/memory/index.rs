//! The position of every entry and every body.
//!
//! An entry of the Raft log takes 40 bytes of memory; below the purge point, only entries with a body take any. A body
//! that was imported from a peer is kept apart from the entry with that index, because a later truncation may remove
//! the entry.

use std::collections::{BTreeMap, VecDeque};

use crate::entry::EntryId;
use crate::segment::format::{Position, RecordKind};

/// One entry of the Raft log.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    pub term: u64,
    pub node: u64,
    /// Total bytes of the entries up to and including this one, counted since the log was opened.
    sum: u64,
    pub position: Position,
}

/// A body that is imported, or below the purge point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyPosition {
    pub kind: RecordKind,
    pub position: Position,
}

/// Live bodies of a segment, below the purge point or imported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LiveBodies {
    pub bodies: u64,
    pub bytes: u64,
}

/// I1  `slots[i]` is entry `first + i`; the log has no holes.
/// I2  `first` is greater than the index of `purged`.
/// I3  An unwritten position belongs to a queued record, whose bytes are in the cache or among the queued imports.
/// I4  `bodies_in[s]` counts the written bodies of segment `s` in `bodies`, and the bytes of their records.
#[derive(Default)]
pub struct Index {
    pub purged: Option<EntryId>,
    first: u64,
    slots: VecDeque<Slot>,
    bodies: BTreeMap<u64, BodyPosition>,
    bodies_in: BTreeMap<u32, LiveBodies>,
    /// Written bodies that are dead, and whose space is not released yet.
    pub dead: Vec<Position>,
    sum: u64,
}

impl Index {
    pub fn first(&self) -> u64 {
        self.first
    }

    /// The index of the next entry to append.
    pub fn next(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    pub fn begin_at(&mut self, index: u64) {
        assert!(self.slots.is_empty() && self.purged.is_none());
        self.first = index;
    }

    pub fn slot(&self, index: u64) -> Option<&Slot> {
        self.slots.get(usize::try_from(index.checked_sub(self.first)?).ok()?)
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
        self.sum += position.command_bytes as u64 + position.body_bytes as u64 + position.head_bytes() as u64;
        self.slots.push_back(Slot { term: id.term, node: id.node, sum: self.sum, position });
    }

    /// Remove the entries from `next` on.
    pub fn truncate(&mut self, next: u64) {
        let keep = next.saturating_sub(self.first) as usize;
        for slot in self.slots.drain(keep.min(self.slots.len())..) {
            if slot.position.is_written() && slot.position.body_bytes > 0 {
                self.dead.push(slot.position);
            }
        }
    }

    /// Remove the entries up to `upto` from the log, but keep their bodies.
    pub fn purge(&mut self, upto: EntryId) {
        while self.first <= upto.index
            && let Some(slot) = self.slots.pop_front()
        {
            self.keep_body(self.first, slot.position);
            self.first += 1;
        }
        self.first = self.first.max(upto.index + 1);
        self.purged = Some(upto);
        // A ring uses all of its capacity in turn, so it would keep the memory of the longest log.
        self.slots.shrink_to(2 * self.slots.len());
    }

    /// An imported body takes precedence: it is the committed one, and may replace a damaged one.
    fn keep_body(&mut self, index: u64, position: Position) {
        match position.body_bytes {
            0 => {}
            _ if self.bodies.contains_key(&index) => self.add_dead(position),
            _ => self.set_body(index, BodyPosition { kind: RecordKind::Entry, position }),
        }
    }

    fn add_dead(&mut self, position: Position) {
        if position.is_written() {
            self.dead.push(position);
        }
    }

    pub fn body(&self, index: u64) -> Option<BodyPosition> {
        self.bodies.get(&index).copied()
    }

    /// At most `count` bodies with indexes in `from..to`, in order.
    pub fn bodies(&self, from: u64, to: u64, count: usize) -> Vec<(u64, BodyPosition)> {
        if from < to {
            self.bodies.range(from..to).take(count).map(|(index, body)| (*index, *body)).collect()
        } else {
            Vec::new()
        }
    }

    pub fn set_body(&mut self, index: u64, body: BodyPosition) {
        self.drop_body(index);
        self.count(body.position, 1);
        self.bodies.insert(index, body);
    }

    /// Remove a body and mark its bytes as dead.
    pub fn drop_body(&mut self, index: u64) {
        if let Some(old) = self.take_body(index) {
            self.add_dead(old);
        }
    }

    /// Remove a body. The caller releases the space at the returned position.
    pub fn take_body(&mut self, index: u64) -> Option<Position> {
        let old = self.bodies.remove(&index)?;
        self.count(old.position, -1);
        Some(old.position)
    }

    fn count(&mut self, position: Position, change: i64) {
        if position.is_written() {
            let live = self.bodies_in.entry(position.segment).or_default();
            live.bodies = live.bodies.saturating_add_signed(change);
            live.bytes = live.bytes.saturating_add_signed(change * (position.end() - position.offset as u64) as i64);
            if live.bodies == 0 {
                self.bodies_in.remove(&position.segment);
            }
        }
    }

    /// The live bodies of this segment; `None` if there are none.
    pub fn live_in(&self, segment: u32) -> Option<LiveBodies> {
        self.bodies_in.get(&segment).copied()
    }

    /// The entry with this index was written at `position`. It may have been purged in the meantime.
    pub fn entry_written(&mut self, index: u64, position: Position) {
        let first = self.first;
        if index >= first {
            // An earlier position holds a damaged copy.
            if let Some(slot) = self.slots.get_mut((index - first) as usize) {
                let before = std::mem::replace(&mut slot.position, position);
                if before.body_bytes > 0 {
                    self.add_dead(before);
                }
            }
        } else if position.body_bytes > 0 {
            match self.body(index) {
                Some(body) if body.kind == RecordKind::Entry => {
                    self.set_body(index, BodyPosition { kind: RecordKind::Entry, position })
                }
                _ => self.add_dead(position),
            }
        }
    }

    /// The first segment that holds an entry of the log; `None` if no entry is written yet. O(n), because the repaired
    /// copy of an entry is stored behind the entries that follow it.
    pub fn first_segment(&self) -> Option<u32> {
        self.slots.iter().map(|slot| slot.position.segment).filter(|segment| *segment != 0).min()
    }

    /// The smallest index, from `from` on, for which an entry or a body is stored.
    pub fn next_stored(&self, from: u64) -> Option<u64> {
        let slot = Some(from.max(self.first)).filter(|index| *index < self.next());
        let body = self.bodies.range(from..).next().map(|(index, _)| *index);
        slot.into_iter().chain(body).min()
    }

    /// Total bytes of the entries after `index`.
    pub fn bytes_since(&self, index: u64) -> u64 {
        let before = match (self.slot(index), self.slots.front()) {
            (Some(slot), _) => slot.sum,
            (None, Some(front)) if index < self.first => {
                front.sum
                    - front.position.command_bytes as u64
                    - front.position.body_bytes as u64
                    - front.position.head_bytes() as u64
            }
            _ => return 0,
        };
        self.slots.back().map_or(0, |last| last.sum - before)
    }
}
