//! The two rules by which the tail of a window's groups is chosen. [`policy`](super) gives their reasons.

use crate::LogIndex;

/// One join is worth as much as freeing so many bytes, because each extent takes memory, and time to read.
const EXTENT_BYTES: i64 = 384;

/// Each rewrite costs a log entry. A smaller [gain](Tally::gain) is not worth that.
pub(crate) const GAIN_BYTES_MIN: i64 = 16 << 10;
/// Fewer joins are not worth a log entry.
const JOINS_MIN: i64 = 16;

/// Sums over one or several groups of extents.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    /// The bytes of the extents, which a rewrite would write.
    pub(super) bytes: i64,
    /// The largest part of `bytes` that is in a single body.
    pub(super) largest: i64,
    pub(super) extents: i64,
    /// How many extents fewer there would be after a rewrite.
    pub(super) joins: i64,
    /// The disk space that a rewrite would save. It is negative if bytes would be stored twice.
    pub(super) saved: i64,
    /// A snapshot uses one of the bodies.
    pub(super) is_in_snapshot: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileActivity {
    Busy,
    Idle,
}

#[derive(Clone, Copy)]
enum Scope {
    AllGroups,
    SomeGroups,
}

pub(super) struct Choice {
    /// So many groups at the start of the list stay in place.
    pub(super) staying: usize,
    /// The sum of the other groups.
    pub(super) rewritten: Tally,
}

/// The longest tail that is worth a rewrite. Each group comes with the log index of its body.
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

    /// The second rule.
    fn joins_enough(&self) -> bool {
        let joins_many = self.joins >= JOINS_MIN.max(self.extents.saturating_mul(3) / 4);
        let has_only_small_bodies = self.largest <= self.bytes.saturating_mul(2) / 5;
        joins_many && has_only_small_bodies
    }
}
