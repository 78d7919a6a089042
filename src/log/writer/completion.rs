//! How a durable record enters `memory.index`, the table that says where each entry and body is stored.
//!
//! Callers queue *jobs*, such as "write entry 42". The [writer](super) takes them as a *batch*, writes their records,
//! and syncs. Only then does it enter their positions in the table. But callers may change the log meanwhile:
//!
//! 1. Entry 42 is queued with the *serial* 7, a number that no other job gets. The writer begins to write it.
//! 2. A new leader replaces entry 42. The new entry is queued with the serial 8.
//! 3. The sync ends. Entry 42 no longer has the serial 7, so the old record's position must stay out of the table.
//!
//! The body of such an outdated record is *dead*: it goes to the list `dead`, and its space is freed later.

use crate::memory::index::BodyPosition;
use crate::memory::queue::{Done, Memory};
use crate::segment::format::{Position, RecordKind};

/// What remains to be done for a job when its batch is durable. `index` is a log index.
pub(super) enum Completion {
    /// Enter the position of an entry in the table.
    Entry { index: u64, serial: u64, position: Position },
    /// Enter the position of an *import*, a body that is stored without its entry, in the table.
    Import { index: u64, serial: u64, position: Position },
    /// Tell a caller that the jobs before this callback are durable.
    Done(Done),
}

/// Enter the position of a durable entry in the table. If the entry was truncated or replaced while it was queued, its
/// body, if it has one, is dead instead.
pub(super) fn complete_entry(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    // The cache holds each queued entry with its serial. `set_durable` returns false if this serial is no longer there.
    let is_current = memory.cache.set_durable(index, serial);
    if is_current {
        memory.index.set_entry_position(index, position);
        memory.durable_next = memory.durable_next.max(index + 1);
    } else if position.body_bytes > 0 {
        memory.index.dead.push(position);
    }
}

/// Enter the position of a durable import in the table. `memory.imports` holds the newest queued import of each log
/// index. If that is no longer this one, the written body is dead instead. An import is never empty.
pub(super) fn complete_import(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    let is_current = memory.imports.get(&index).is_some_and(|queued| queued.serial == serial);
    if is_current {
        memory.imports.remove(&index);
        memory.index.set_body(index, BodyPosition { kind: RecordKind::Import, position });
    } else {
        memory.index.dead.push(position);
    }
}
