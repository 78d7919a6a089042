//! A rewrite moves data of a file into a new body, and leaves its inode alone.
//!
//! Bodies never change. So wherever the file still refers to the bytes that the leader has read, it may refer to their
//! copy instead. All other ranges were changed meanwhile, and stay as they are.

use crate::state::hash::hash_of;
use crate::state::records::Extent;
use crate::state::{Entry, State};
use crate::{CopiedExtent, Ino, Outcome, Reply, Rewrite};
use keelfs_base::bugs::{self, Bug};

impl State {
    pub(super) fn rewrite(&mut self, entry: &Entry, Rewrite { ino, extents }: &Rewrite) -> Outcome {
        let mut moved: Vec<(u64, Extent)> = Vec::new();
        let mut offset = 0_u32;
        for copied in extents {
            let copy = Extent { length: copied.length, index: entry.index, offset };
            let parts = self.unchanged_ranges(*ino, *copied).filter_map(|(from, to)| copy.clip(copied.start, from, to));
            parts.for_each(|part| push_or_join(&mut moved, part));
            offset = offset.saturating_add(copied.length);
        }
        for (start, extent) in moved {
            self.move_range(*ino, start, extent);
        }
        Ok(Reply::Done)
    }

    fn unchanged_ranges(&self, ino: Ino, copied: CopiedExtent) -> impl Iterator<Item = (u64, u64)> + '_ {
        let read = Extent { length: copied.length, index: copied.index, offset: copied.offset };
        self.extents_within(ino, copied.start, copied.end()).filter_map(move |(start, extent)| {
            let (from, current) = extent.clip(start, copied.start, copied.end())?;
            let to = current.end(from);
            let is_unchanged = read.clip(copied.start, from, to) == Some((from, current));
            (is_unchanged || bugs::is_enabled(Bug::RewriteOvertakesWrite)).then_some((from, to))
        })
    }

    fn move_range(&mut self, ino: Ino, start: u64, extent: Extent) {
        let end = extent.end(start);
        // One more byte on each side, because the extents there may be cut.
        let around = |state: &State| state.hash_of_extents(ino, start.saturating_sub(1), end.saturating_add(1));
        let before = around(self);
        self.punch_hole(ino, start, end);
        self.put_extent(ino, start, extent);
        let correction = self.correction(ino).wrapping_add(before).wrapping_sub(around(self));
        self.corrections.insert(ino, correction);
    }

    /// Equal for a file and its copy, also after either was rewritten. Files with other data have other values.
    ///
    /// It is the sum of the hashes of the extents. The *correction* of a file is what rewrites have taken from that sum.
    pub(crate) fn data_fingerprint(&self, ino: Ino) -> u128 {
        self.hash_of_extents(ino, 0, u64::MAX).wrapping_add(self.correction(ino))
    }

    fn correction(&self, ino: Ino) -> u128 {
        self.corrections.get(&ino).copied().unwrap_or(0)
    }

    fn hash_of_extents(&self, ino: Ino, from: u64, to: u64) -> u128 {
        self.extents_within(ino, from, to).map(|extent| hash_of(&extent)).fold(0, u128::wrapping_add)
    }
}

/// Both extents are in the same body.
fn push_or_join(extents: &mut Vec<(u64, Extent)>, (start, next): (u64, Extent)) {
    match extents.last_mut() {
        Some((at, last)) if last.end(*at) == start && last.offset.saturating_add(last.length) == next.offset => {
            last.length = last.length.saturating_add(next.length);
        }
        _ => extents.push((start, next)),
    }
}
