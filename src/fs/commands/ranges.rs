//! `fallocate(2)` and `copy_file_range(2)`: operations on ranges of files that move no data, but only share, remove or
//! shift extents.
//!
//! `fallocate` reserves no space here: every later write needs new space in the log anyway. So `Extend` and `KeepSize`
//! change at most the size, and the range stays a hole. They still fail if a quota has no space for the range.
//!
//! Difference from ext4: collapsing and inserting ranges needs no alignment, because there are no blocks.

use super::contents::checked_end;
use crate::state::records::Extent;
use crate::state::{Entry, State};
use crate::{AllocateMode, Ino, Outcome, Refusal, Reply};
use keelfs_base::limits::COPY_EXTENTS_MAX;

#[derive(PartialEq)]
pub(super) enum QuotaCheck {
    Enforce,
    /// Quotas count the copy, but do not refuse it.
    Skip,
}

#[derive(Clone, Copy)]
pub(super) struct FilePosition {
    pub ino: Ino,
    pub offset: u64,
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
            let data_bytes = length;
            self.check_quotas_for_range(ino, offset..end, data_bytes)?;
        }

        match mode {
            AllocateMode::Extend if end > size => self.resize(entry, ino, end),
            AllocateMode::Extend | AllocateMode::KeepSize => self.drop_privileges_as_by_write(entry, ino),
            AllocateMode::PunchHole | AllocateMode::ZeroRange { keep_size: true } => {
                self.zero(entry, ino, offset, end, size);
            }
            AllocateMode::ZeroRange { keep_size: false } => self.zero(entry, ino, offset, end, size.max(end)),
            // As on Linux, a collapsed range must end before the end of the file, and an inserted one begin before it.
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

    /// Turn `from..to` into a hole, and give the file this size.
    fn zero(&mut self, entry: &Entry, ino: Ino, from: u64, to: u64, size: u64) {
        self.update_content(entry, ino, |state, _| {
            state.punch_hole(ino, from, to);
            size
        });
    }

    fn collapse(&mut self, entry: &Entry, ino: Ino, from: u64, to: u64) {
        let length = to.saturating_sub(from);
        self.update_content(entry, ino, |state, size| {
            state.punch_hole(ino, from, to);
            state.shift(ino, to, |start| start.saturating_sub(length));
            size.saturating_sub(length)
        });
    }

    fn insert(&mut self, entry: &Entry, ino: Ino, offset: u64, length: u64) {
        self.update_content(entry, ino, |state, size| {
            state.shift(ino, offset, |start| start.saturating_add(length));
            size.saturating_add(length)
        });
    }

    pub(super) fn copy_file_range(
        &mut self,
        entry: &Entry,
        from: FilePosition,
        to: FilePosition,
        length: u64,
    ) -> Outcome {
        let rest = self.tree_of(from.ino)?.file(from.ino.live())?.size().saturating_sub(from.offset);
        let reply = self.copy_range(entry, from, to, length, QuotaCheck::Enforce)?;
        let is_whole = length == u64::MAX && reply == Reply::Copied(rest);
        Ok(if is_whole && self.rules().reports_whole_copies() { Reply::Done } else { reply })
    }

    /// Copy up to `length` bytes by sharing extents. Holes remain holes. Stops at the end of the source and after
    /// [`COPY_EXTENTS_MAX`] extents, and replies with the number of bytes copied.
    pub(super) fn copy_range(
        &mut self,
        entry: &Entry,
        from: FilePosition,
        to: FilePosition,
        length: u64,
        quota_check: QuotaCheck,
    ) -> Outcome {
        // The source may be in a snapshot.
        let source_tree = self.tree_of(from.ino)?;
        let source = from.ino.live();
        let available = source_tree.file(source)?.size().saturating_sub(from.offset);
        // The target must be a regular file, even if there is nothing to copy.
        self.file(to.ino)?;

        let wanted = length.min(available);
        if wanted == 0 {
            return Ok(Reply::Copied(0));
        }
        checked_end(to.offset, wanted)?;
        // This compares `from.ino`, not `source`: a file in a snapshot never overlaps its counterpart in the live tree.
        let overlaps = from.ino == to.ino && from.offset.abs_diff(to.offset) < wanted;
        if overlaps {
            return Err(Refusal::Invalid);
        }

        let (shared, copied) = source_tree.extents_to_share(source, from.offset, wanted);
        let correction = source_tree.corrections.get(&source).copied();
        let end = to.offset.saturating_add(copied);
        let data_bytes = shared.iter().fold(0_u64, |sum, (_, extent)| sum.saturating_add(extent.length.into()));
        if quota_check == QuotaCheck::Enforce {
            self.check_quotas_for_range(to.ino, to.offset..end, data_bytes)?;
        }

        // A copy must have the fingerprint of its source. It may take several commands, and only the first, which finds
        // a target without data, sets the correction.
        if self.file(to.ino)?.allocated() == 0 {
            self.corrections.set(to.ino, correction);
        }
        self.snapshots.count_shared_extents(shared.len());
        self.update_content(entry, to.ino, |state, size| {
            state.punch_hole(to.ino, to.offset, end);
            for (distance, extent) in shared {
                state.put_extent(to.ino, to.offset.saturating_add(distance), extent);
            }
            size.max(end)
        });
        Ok(Reply::Copied(copied))
    }

    /// The first [`COPY_EXTENTS_MAX`] extents in a range, each with its distance from the start of the range. Also
    /// returns how many bytes of the range these extents and the holes around them cover.
    fn extents_to_share(&self, ino: Ino, offset: u64, length: u64) -> (Vec<(u64, Extent)>, u64) {
        let mut parts = self.clipped_extents(ino, offset, offset.saturating_add(length));
        let distance = |start: u64| start.saturating_sub(offset);
        let shared: Vec<_> =
            parts.by_ref().take(COPY_EXTENTS_MAX).map(|(start, extent)| (distance(start), extent)).collect();
        let covered_bytes = parts.next().map_or(length, |(start, _)| distance(start));
        (shared, covered_bytes)
    }
}
