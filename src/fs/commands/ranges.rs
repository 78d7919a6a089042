//! `fallocate(2)` and `copy_file_range(2)`: operations on ranges of files that move no data.
//!
//! Space is not reserved. Holes need none, and every later write needs new space in the log anyway. The modes that only
//! reserve space therefore change at most the size, and `allocated` shows this. They fail if a quota has no space for
//! the range.
//!
//! Difference from ext4: collapsing and inserting ranges needs no alignment, because there are no blocks.

use super::contents::checked_end;
use crate::state::records::Extent;
use crate::state::{Entry, State};
use crate::{AllocateMode, Ino, Outcome, Refusal, Reply};
use keelfs_base::limits::COPY_EXTENTS_MAX;

/// Whether quotas may refuse a copy.
#[derive(PartialEq)]
pub(super) enum Quotas {
    Judge,
    OnlyCount,
}

impl State {
    pub(crate) fn allocate(
        &mut self,
        entry: &Entry,
        ino: Ino,
        mode: AllocateMode,
        offset: u64,
        length: u64,
    ) -> Outcome {
        let size = self.file(ino)?.size();
        if length == 0 {
            return Err(Refusal::Invalid);
        }
        let end = checked_end(offset, length)?;
        if matches!(mode, AllocateMode::Extend | AllocateMode::KeepSize) {
            self.check_range(ino, (offset, end), length)?;
        }
        match mode {
            AllocateMode::Extend if end > size => self.resize(entry, ino, end),
            AllocateMode::Extend | AllocateMode::KeepSize => self.prepare_write(entry, ino),
            AllocateMode::PunchHole | AllocateMode::ZeroRange { keep_size: true } => {
                self.zero(entry, ino, (offset, end), size);
            }
            AllocateMode::ZeroRange { keep_size: false } => self.zero(entry, ino, (offset, end), size.max(end)),
            AllocateMode::Collapse if end >= size => return Err(Refusal::Invalid),
            AllocateMode::Collapse => self.collapse(entry, ino, offset, end),
            AllocateMode::Insert if offset >= size => return Err(Refusal::Invalid),
            AllocateMode::Insert => {
                checked_end(size, length)?;
                self.insert(entry, ino, offset, length);
            }
        }
        self.attributes_reply(ino)
    }

    fn zero(&mut self, entry: &Entry, ino: Ino, (from, to): (u64, u64), size: u64) {
        self.update_content(entry, ino, |state, _| {
            state.punch_hole(ino, from, to);
            size
        });
    }

    /// Remove `from..to` from the file. Later data moves towards the start.
    fn collapse(&mut self, entry: &Entry, ino: Ino, from: u64, to: u64) {
        let length = to.saturating_sub(from);
        self.update_content(entry, ino, |state, size| {
            state.punch_hole(ino, from, to);
            state.shift(ino, to, |start| start.saturating_sub(length));
            size.saturating_sub(length)
        });
    }

    /// Insert a hole. Later data moves towards the end.
    fn insert(&mut self, entry: &Entry, ino: Ino, offset: u64, length: u64) {
        self.update_content(entry, ino, |state, size| {
            state.shift(ino, offset, |start| start.saturating_add(length));
            size.saturating_add(length)
        });
    }

    /// Copy up to `length` bytes by sharing extents. Holes remain holes. Stops at the end of the source and after
    /// [`COPY_EXTENTS_MAX`] extents.
    pub(super) fn copy_range(
        &mut self,
        entry: &Entry,
        (from, from_offset): (Ino, u64),
        (to, to_offset): (Ino, u64),
        length: u64,
        quotas: Quotas,
    ) -> Outcome {
        let source = self.tree_of(from)?;
        let available = source.file(from.live())?.size().saturating_sub(from_offset);
        self.file(to)?;
        let length = length.min(available);
        if length == 0 {
            return Ok(Reply::Copied(0));
        }
        checked_end(to_offset, length)?;
        if from == to && from_offset.abs_diff(to_offset) < length {
            return Err(Refusal::Invalid);
        }
        let (shared, length) = source.share(from.live(), from_offset, length);
        let correction = source.corrections.get(&from.live()).copied();
        let end = to_offset.saturating_add(length);
        let bytes = shared.iter().fold(0_u64, |sum, (_, extent)| sum.saturating_add(extent.length.into()));
        if quotas == Quotas::Judge {
            self.check_range(to, (to_offset, end), bytes)?;
        }
        if self.file(to)?.allocated() == 0 {
            self.corrections.set(to, correction);
        }
        self.snapshots.note_shared(shared.len());
        self.update_content(entry, to, |state, size| {
            state.punch_hole(to, to_offset, end);
            for (distance, extent) in shared {
                state.put_extent(to, to_offset.saturating_add(distance), extent);
            }
            size.max(end)
        });
        Ok(Reply::Copied(length))
    }

    /// The extents of a range with their distance from its start, and the number of bytes that they and the holes
    /// between them cover.
    fn share(&self, ino: Ino, offset: u64, length: u64) -> (Vec<(u64, Extent)>, u64) {
        let end = offset.saturating_add(length);
        let mut parts =
            self.extents_within(ino, offset, end).filter_map(|(start, extent)| extent.clip(start, offset, end));
        let distance = |start: u64| start.saturating_sub(offset);
        let shared: Vec<_> =
            parts.by_ref().take(COPY_EXTENTS_MAX).map(|(start, extent)| (distance(start), extent)).collect();
        let covered = parts.next().map_or(length, |(start, _)| distance(start));
        (shared, covered)
    }
}
