//! Applies writes and truncations to the contents of files.
//!
//! The data of a write stays where the log stored it, in the *body* of the write's entry. The file only gets an
//! *extent*, which maps a range of the file to that data. For example, entry 41 writes 12 bytes at offset 0, and entry
//! 42 writes 4 bytes at offset 4. The file then has three extents:
//!
//! ```text
//! bytes of the file   0..4             4..8             8..12
//! are in the body of  entry 41, 0..4   entry 42, 0..4   entry 41, 8..12
//! ```
//!
//! Invariants:
//!
//! * The extents of a file never overlap: a write first removes its range from older extents.
//! * A range without an extent is a hole, and reads as zeros.
//! * No extent ends beyond the size: truncation removes extents at once, so a file that grows again shows no old data.
//!
//! Deliberately absent: the data. Nothing here reads a body.

use crate::state::inode::{Inode, InodeKind};
use crate::state::records::Extent;
use crate::state::{Entry, State};
use crate::{EventKind, Ino, Outcome, Refusal};
use keelfs_base::limits::FILE_BYTES_MAX;
use std::ops::Range;

impl State {
    pub(crate) fn write(&mut self, entry: &Entry, ino: Ino, offset: u64, length: u32) -> Outcome {
        self.file(ino)?;
        let end = checked_end(offset, u64::from(length))?;
        self.check_quotas_for_range(ino, offset..end, length.into())?;
        self.put_data(entry, ino, offset, length);
        self.attributes_reply(ino)
    }

    /// The caller has checked the range.
    pub(super) fn put_data(&mut self, entry: &Entry, ino: Ino, offset: u64, length: u32) {
        if length == 0 {
            return;
        }
        let extent = Extent { length, index: entry.index, offset: entry.body_offset };
        let end = extent.end(offset);
        self.update_content(entry, ino, |state, size| {
            state.punch_hole(ino, offset, end);
            state.put_extent(ino, offset, extent);
            size.max(end)
        });
    }

    pub(super) fn overwrite(&mut self, entry: &Entry, ino: Ino, offset: u64, length: u32) -> Outcome {
        let bytes_to_end = self.file(ino)?.size().saturating_sub(offset);
        let written = length.min(u32::try_from(bytes_to_end).unwrap_or(u32::MAX));
        self.write(entry, ino, offset, written)
    }

    pub(crate) fn append(&mut self, entry: &Entry, ino: Ino, length: u32) -> Outcome {
        let end_of_file = self.file(ino)?.size();
        self.write(entry, ino, end_of_file, length)
    }

    /// Write-behind queues no command that does this, so the data always begins at the start of the body.
    pub(super) fn replace_content(&mut self, entry: &Entry, ino: Ino, length: u32) {
        self.update_content(entry, ino, |state, _| {
            state.punch_hole(ino, 0, u64::MAX);
            if length > 0 {
                state.put_extent(ino, 0, Extent { length, index: entry.index, offset: 0 });
            }
            u64::from(length)
        });
    }

    /// The times change in any case, as with `ftruncate(2)`; the version only if the size changes.
    pub(crate) fn resize(&mut self, entry: &Entry, ino: Ino, size: u64) {
        let Some(before) = self.inodes.get(&ino).cloned() else { return };
        self.update_content(entry, ino, |state, _| {
            state.punch_hole(ino, size, u64::MAX);
            size
        });
        if before.size() == size {
            self.update_inode(ino, |inode| inode.version = before.version);
            self.update_recorded_versions();
        }
    }

    /// Call `change`, which changes the extents and maps the old size to the new one. Then do all that follows from a
    /// change of the content.
    pub(super) fn update_content(&mut self, entry: &Entry, ino: Ino, change: impl FnOnce(&mut State, u64) -> u64) {
        let Some(old_size) = self.inodes.get(&ino).map(|inode| inode.size()) else { return };
        // `change` changes only this file, so the file's count changes by as much as that of the tree.
        let tree_bytes_before = self.derived.allocated;
        let new_size = change(self, old_size);
        let tree_bytes_after = self.derived.allocated;

        self.update_inode(ino, |inode| {
            if let InodeKind::File { size, allocated } = &mut inode.kind {
                *size = new_size;
                *allocated = allocated.saturating_add(tree_bytes_after).saturating_sub(tree_bytes_before);
            }
            entry.mark_content(inode);
            drop_privileges(inode, entry);
        });
        // A file without extents needs no correction of its fingerprint.
        if self.inodes.get(&ino).is_some_and(|inode| inode.allocated() == 0) {
            self.corrections.remove(&ino);
        }
        self.drop_capabilities(ino);
        self.record_event(EventKind::Write, ino);
    }

    /// This is the whole effect of an `fallocate` that only reserves space, because keelfs reserves none.
    pub(super) fn drop_privileges_as_by_write(&mut self, entry: &Entry, ino: Ino) {
        self.update_metadata(entry, ino, |inode| drop_privileges(inode, entry));
        self.drop_capabilities(ino);
    }

    /// Check that quotas permit `length` bytes of data in a range of a file, in place of the data that is there.
    pub(super) fn check_quotas_for_range(&self, ino: Ino, range: Range<u64>, length: u64) -> Result<(), Refusal> {
        if !self.has_quotas() {
            return Ok(());
        }
        let parts = self.clipped_extents(ino, range.start, range.end);
        let covered = parts.fold(0_u64, |sum, (_, extent)| sum.saturating_add(extent.length.into()));
        self.check_quotas_for_data(ino, length, covered)
    }

    // --- extents

    /// All extents of a file, each with its offset in the file, in order.
    pub(crate) fn extents_of(&self, ino: Ino) -> impl Iterator<Item = (u64, Extent)> + '_ {
        self.extents_from(ino, 0)
    }

    fn extents_from(&self, ino: Ino, offset: u64) -> impl Iterator<Item = (u64, Extent)> + '_ {
        self.extents.range((ino, offset)..=(ino, u64::MAX)).map(|((_, start), extent)| (*start, *extent))
    }

    /// The extents that overlap `from..to`, unclipped, in order.
    pub(crate) fn extents_within(&self, ino: Ino, from: u64, to: u64) -> impl Iterator<Item = (u64, Extent)> + '_ {
        self.extent_across(ino, from)
            .into_iter()
            .chain(self.extents_from(ino, from))
            .take_while(move |(start, _)| *start < to)
    }

    /// The parts of extents that are within `from..to`, in order.
    pub(crate) fn clipped_extents(&self, ino: Ino, from: u64, to: u64) -> impl Iterator<Item = (u64, Extent)> + '_ {
        self.extents_within(ino, from, to).filter_map(move |(start, extent)| extent.clip(start, from, to))
    }

    /// The extent that starts before an offset and ends after it.
    fn extent_across(&self, ino: Ino, offset: u64) -> Option<(u64, Extent)> {
        let ((_, start), extent) = self.extents.range((ino, 0)..(ino, offset)).next_back()?;
        if extent.end(*start) > offset { Some((*start, *extent)) } else { None }
    }

    pub(super) fn punch_hole(&mut self, ino: Ino, from: u64, to: u64) {
        let covered: Vec<_> = self.extents_within(ino, from, to).collect();
        for (start, extent) in covered {
            self.remove_extent(ino, start);
            let left = extent.clip(start, 0, from);
            let right = extent.clip(start, to, u64::MAX);
            for (part_start, part) in left.into_iter().chain(right) {
                self.put_extent(ino, part_start, part);
            }
        }
    }

    /// Move all data from the offset `from` on to other offsets. `new_start` maps the old start of an extent to its new
    /// one.
    pub(super) fn shift(&mut self, ino: Ino, from: u64, new_start: impl Fn(u64) -> u64) {
        let moved: Vec<_> = self.clipped_extents(ino, from, u64::MAX).collect();
        self.punch_hole(ino, from, u64::MAX);
        for (start, extent) in moved {
            self.put_extent(ino, new_start(start), extent);
        }
    }
}

pub(super) fn checked_end(offset: u64, length: u64) -> Result<u64, Refusal> {
    offset.checked_add(length).filter(|end| *end <= FILE_BYTES_MAX).ok_or(Refusal::FileTooLarge)
}

fn drop_privileges(inode: &mut Inode, entry: &Entry) {
    if entry.credentials.uid != 0 {
        inode.drop_privileges(entry.credentials);
    }
}
