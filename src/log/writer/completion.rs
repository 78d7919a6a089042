//! How a durable record enters the index.
//!
//! A caller may truncate or replace an entry or an import while the writer writes it. Its serial is then no longer
//! current. The position of such a record must stay out of the index, and its body is dead.

use crate::memory::index::BodyPosition;
use crate::memory::queue::{Done, Memory};
use crate::segment::format::{Position, RecordKind};

/// What remains to be done for a job when its batch is durable.
pub(super) enum Completion {
    Entry { index: u64, serial: u64, position: Position },
    Import { index: u64, serial: u64, position: Position },
    Done(Done),
}

pub(super) fn complete_entry(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    let is_current = memory.cache.set_durable(index, serial);
    if is_current {
        memory.index.set_entry_position(index, position);
        memory.durable_next = memory.durable_next.max(index + 1);
    } else if position.body_bytes > 0 {
        memory.index.dead.push(position);
    }
}

pub(super) fn complete_import(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    let is_current = memory.imports.get(&index).is_some_and(|queued| queued.serial == serial);
    if is_current {
        memory.imports.remove(&index);
        memory.index.set_body(index, BodyPosition { kind: RecordKind::Import, position });
    } else {
        memory.index.dead.push(position);
    }
}
