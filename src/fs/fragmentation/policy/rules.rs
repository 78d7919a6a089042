//! Decides which parts of a fragmented file are worth copying into one piece.
//!
//! The data of each write stays in the log as a *body*, and a file is a list of *extents*, each a part of a body. A
//! *rewrite* copies some extents into one new body. That has two benefits. It frees the *dead* bytes of the old bodies,
//! which no file uses any more. And it *joins* adjacent extents into one.
//!
//! But rewrites should not copy far more than clients write. So each mebibyte of a file, a *window*, is judged
//! separately. For example, a window has one body of 900 KiB, and 100 small appends after it. Only the appends are
//! worth a rewrite.
//!
//! The caller groups the extents of a window by their bodies, and sorts the groups: first those whose rewrite would
//! cost disk space, and then the others from the largest to the smallest. A rewrite takes a *tail* of that list: the
//! groups from some position to the end. In the example, the tail begins after the 900 KiB.
//!
//! A tail is worth a rewrite if it frees enough space (the first rule), or joins enough extents (the second rule). See
//! [`policy`](super) for the whole.

use crate::LogIndex;

/// One join is worth as much as freeing so many bytes, because each extent takes memory, and time to read.
const EXTENT_BYTES: i64 = 384;

/// Each rewrite costs a log entry. A smaller [gain](Tally::gain) is not worth that.
pub(crate) const GAIN_BYTES_MIN: i64 = 16 << 10;
/// Fewer joins are not worth a log entry.
const JOINS_MIN: i64 = 16;

/// Sums over a group of extents: those in a window that refer to one body, or to any of several bodies.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    /// The bytes of the extents, which a rewrite would write.
    pub(super) bytes: i64,
    /// The largest part of `bytes` that is in a single body.
    pub(super) largest: i64,
    pub(super) extents: i64,
    /// How many extents fewer there would be after a rewrite.
    pub(super) joins: i64,
    /// The disk space that a rewrite would save: the extents' share of the dead bytes in their bodies. The value can be
    /// negative if a copy of the file or a manual snapshot keeps an old body, so that bytes would be stored twice.
    pub(super) saved: i64,
    /// A snapshot uses one of the bodies.
    pub(super) is_in_snapshot: bool,
}

/// Whether a file is still being written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileActivity {
    Busy,
    /// The file has not been written for a while.
    Idle,
}

/// How much of a window a rewrite takes.
#[derive(Clone, Copy)]
enum Scope {
    AllGroups,
    SomeGroups,
}

/// Which groups of a window to rewrite.
pub(super) struct Choice {
    /// So many groups at the start of the list stay in place.
    pub(super) staying: usize,
    /// The sum of the other groups.
    pub(super) rewritten: Tally,
}

/// Choose the longest tail of the list of groups that is worth a rewrite. `None` if no tail is. Each group comes with
/// the log index of its body.
pub(super) fn choose(groups: &[(LogIndex, Tally)], activity: FileActivity) -> Option<Choice> {
    let mut rewritten = Tally::default();
    let mut choice = None;
    // The tail grows from the end of the list, so a later choice is a longer one.
    for (staying, (_, group)) in groups.iter().enumerate().rev() {
        rewritten = rewritten.plus(*group);
        let scope = if staying == 0 { Scope::AllGroups } else { Scope::SomeGroups };
        let is_worthwhile = rewritten.frees_enough(activity, scope) || rewritten.joins_enough();
        if is_worthwhile && !rewritten.costs_space() {
            choice = Some(Choice { staying, rewritten });
        }
    }
    choice
}

impl Tally {
    pub(super) fn plus(self, other: Tally) -> Tally {
        Tally {
            bytes: self.bytes.saturating_add(other.bytes),
            largest: self.largest.max(other.largest),
            extents: self.extents.saturating_add(other.extents),
            joins: self.joins.saturating_add(other.joins),
            saved: self.saved.saturating_add(other.saved),
            is_in_snapshot: self.is_in_snapshot || other.is_in_snapshot,
        }
    }

    pub(super) fn costs_space(&self) -> bool {
        self.saved < 0
    }

    /// The disk space that a rewrite saves, plus the worth of its joins.
    pub(super) fn gain(&self) -> i64 {
        self.saved.saturating_add(self.joins.saturating_mul(EXTENT_BYTES))
    }

    /// The first rule: whether the gain is worth the copied bytes.
    fn frees_enough(&self, activity: FileActivity, scope: Scope) -> bool {
        let needed = match (activity, scope) {
            // An idle file is worth more copying, unless a snapshot would keep the old bytes anyway.
            (FileActivity::Idle, _) if !self.is_in_snapshot => self.bytes / 3,
            (_, Scope::AllGroups) => self.bytes,
            // These bytes will be copied again when the whole window is rewritten, so this rewrite must gain more.
            (_, Scope::SomeGroups) => self.bytes.saturating_mul(4),
        };
        self.gain() >= needed.max(GAIN_BYTES_MIN)
    }

    /// The second rule: whether at least three quarters of the extents are joined, and no body has over two fifths of
    /// the bytes. Each byte then moves into a much larger body, so this rule can copy a byte only a few times.
    fn joins_enough(&self) -> bool {
        let joins_many = self.joins >= JOINS_MIN.max(self.extents.saturating_mul(3) / 4);
        let has_only_small_bodies = self.largest <= self.bytes.saturating_mul(2) / 5;
        joins_many && has_only_small_bodies
    }
}
