//! How a durable record enters the log's index in memory.
//!
//! The log may change while a batch is written. For example, a new leader replaces entry 42 during the sync of the old
//! entry 42. The position of the old record must then stay out of the index.

use crate::memory::index::BodyPosition;
use crate::memory::queue::{Done, Memory};
use crate::segment::format::{Position, RecordKind};

/// What remains to be done for a job when its batch is durable. A `serial` identifies the job, because a later job may
/// have replaced the entry or the body with the same index.
pub(super) enum Completion {
    /// Enter the position of an entry in the index.
    Entry { index: u64, serial: u64, position: Position },
    /// Enter the position of an *import*, a body that is stored without its entry, in the index.
    Import { index: u64, serial: u64, position: Position },
    /// Call a callback.
    Done(Done),
}

/// Enter the position of a durable entry in the index. If the entry was truncated or replaced while it was queued, its
/// body goes to the list of *dead* bodies instead, whose space is freed later.
pub(super) fn complete_entry(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    let is_current = memory.cache.set_durable(index, serial);
    if is_current {
        memory.index.set_entry_position(index, position);
        memory.durable_next = memory.durable_next.max(index + 1);
    } else if position.body_bytes > 0 {
        memory.index.dead.push(position);
    }
}

/// Enter the position of a durable import in the index. If a newer import of that index was queued meanwhile, the
/// written body is dead instead.
pub(super) fn complete_import(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    let is_current = memory.imports.get(&index).is_some_and(|queued| queued.serial == serial);
    if is_current {
        memory.imports.remove(&index);
        memory.index.set_body(index, BodyPosition { kind: RecordKind::Import, position });
    } else {
        memory.index.dead.push(position);
    }
}
