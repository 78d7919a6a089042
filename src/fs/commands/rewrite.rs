//! A *rewrite* defragments a file: it moves data of the file into one new body, and leaves the inode alone.
//!
//! The leader reads the data, and proposes a copy of it. Clients may write in between. For example, the leader reads
//! bytes 0..100, and a write replaces bytes 40..50. The rewrite then moves only 0..40 and 50..100. That is safe because
//! bodies never change: wherever the file still refers to the bytes that the leader has read, it may refer to their
//! copy instead.
//!
//! By the *fingerprint* of a file, a restore or a comparison of snapshots tells that it is an unchanged copy of
//! another. The state has no bytes to hash, but a copy shares the extents of its source, so the fingerprint is the sum
//! of the hashes of the extents. A rewrite must not change it. So each rewritten file has a *correction*: a number that
//! is added to the sum.

use crate::state::hash::hash_of;
use crate::state::records::Extent;
use crate::state::{Entry, State};
use crate::{CopiedExtent, Ino, Outcome, Reply, Rewrite};
use keelfs_base::bugs::{self, Bug};

impl State {
    pub(super) fn rewrite(&mut self, entry: &Entry, Rewrite { ino, extents }: &Rewrite) -> Outcome {
        // The new extents, each with its offset in the file.
        let mut moved: Vec<(u64, Extent)> = Vec::new();
        let mut body_offset = 0_u32;
        for source in extents {
            let copy = Extent { length: source.length, index: entry.index, offset: body_offset };
            for (from, to) in self.unchanged_ranges(*ino, *source) {
                if let Some((start, part)) = copy.clip(source.start, from, to) {
                    push_or_join(&mut moved, start, part);
                }
            }
            body_offset = body_offset.saturating_add(source.length);
        }

        for (start, extent) in moved {
            self.move_range(*ino, start, extent);
        }
        Ok(Reply::Done)
    }

    /// The ranges `from..to` of the file that still refer to the bytes of `source`.
    fn unchanged_ranges(&self, ino: Ino, source: CopiedExtent) -> impl Iterator<Item = (u64, u64)> + '_ {
        let as_read = Extent { length: source.length, index: source.index, offset: source.offset };
        self.clipped_extents(ino, source.start, source.end()).filter_map(move |(from, current)| {
            let to = current.end(from);
            let is_unchanged = as_read.clip(source.start, from, to) == Some((from, current));
            // A deliberate bug, which the simulation must find: the rewrite undoes the writes since the leader's read.
            let skips_check = bugs::is_enabled(Bug::RewriteOvertakesWrite);
            (is_unchanged || skips_check).then_some((from, to))
        })
    }

    /// Put a new extent in place of the old ones, and keep the fingerprint.
    fn move_range(&mut self, ino: Ino, start: u64, extent: Extent) {
        let end = extent.end(start);
        // The remainders of the extents that the move cuts get new hashes too. The range is widened by one byte on each
        // side, so that it overlaps them.
        let hash_around = |state: &State| state.hash_of_extents(ino, start.saturating_sub(1), end.saturating_add(1));

        let before = hash_around(self);
        self.punch_hole(ino, start, end);
        self.put_extent(ino, start, extent);
        let after = hash_around(self);

        let correction = self.correction(ino).wrapping_add(before).wrapping_sub(after);
        self.corrections.insert(ino, correction);
    }

    /// Equal for a file and its copy, even after either was rewritten.
    pub(crate) fn data_fingerprint(&self, ino: Ino) -> u128 {
        self.hash_of_extents(ino, 0, u64::MAX).wrapping_add(self.correction(ino))
    }

    fn correction(&self, ino: Ino) -> u128 {
        self.corrections.get(&ino).copied().unwrap_or(0)
    }

    /// The sum of the hashes of the whole extents that overlap `from..to`.
    fn hash_of_extents(&self, ino: Ino, from: u64, to: u64) -> u128 {
        self.extents_within(ino, from, to).map(|extent| hash_of(&extent)).fold(0, u128::wrapping_add)
    }
}

/// All these extents are in the same body.
fn push_or_join(extents: &mut Vec<(u64, Extent)>, start: u64, next: Extent) {
    match extents.last_mut() {
        Some((at, last)) if last.end(*at) == start && last.offset.saturating_add(last.length) == next.offset => {
            last.length = last.length.saturating_add(next.length);
        }
        _ => extents.push((start, next)),
    }
}
