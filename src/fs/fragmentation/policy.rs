//! Whether the extents in one *window*, a mebibyte of a file, are worth a rewrite.
//!
//! A *rewrite* copies extents into one new body. That helps in two ways. It frees the *dead* bytes of the old bodies,
//! which no file uses any more. And it *joins* adjacent extents into one, which saves memory and makes reads faster.
//!
//! The *gain* of a rewrite counts both: the disk space that the rewrite saves, and [`EXTENT_BYTES`] for each join.
//!
//! Rewriting every window after every small write would copy far more than clients write. So the extents of a window
//! are grouped by their bodies, and the groups that should rather stay are listed first: those whose rewrite would cost
//! disk space, and then the others, from the largest to the smallest. The longest tail of this list that satisfies one
//! of the following rules is rewritten. For example, a window has one body of 900 KiB, and 100 small appends after it.
//! Only the appends are rewritten.
//!
//! 1. The gain is large enough for the bytes that the rewrite copies. If the file is *idle* (not written for a while)
//!    and no snapshot uses the bodies, a third of these bytes is enough. Otherwise the gain must equal these bytes, or
//!    four times as many if some groups stay. This rule causes little copying, because only writes of clients make
//!    bytes dead.
//! 2. The rewrite joins many extents, and no body has more than two fifths of the bytes. This rule causes little
//!    copying, because each byte moves into a much larger body, which can happen only a few times.
//!
//! A rewrite can cost disk space if a copy of the file or a manual snapshot also uses an old body: the same bytes are
//! then stored twice. A tail is never rewritten if it costs more space than it saves.
//!
//! A scheduled snapshot keeps an old body too, but only until the snapshot is deleted automatically. So a rewrite
//! counts as saving that body's dead bytes, but takes place only while the cluster has [`SpareCapacity::Plenty`].

use crate::state::State;
use crate::state::records::Extent;
use crate::{CopiedExtent, Ino, LogIndex, RestoreStep, Rewrite};
use keelfs_base::limits::BODY_BYTES_MAX;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const WINDOW_BYTES: u64 = BODY_BYTES_MAX as u64;
/// So many extents fit into one command, and are applied in some milliseconds.
const REWRITE_EXTENTS_MAX: usize = 4096;
/// One join is worth as much as freeing so many bytes, because each extent takes memory, and time to read.
const EXTENT_BYTES: i64 = 384;
/// What the log stores beside each body, at least.
const RECORD_BYTES: i64 = 128;
/// A smaller gain is not worth an entry.
pub(super) const GAIN_BYTES_MIN: i64 = 16 << 10;
/// Fewer joined extents are not worth an entry.
const JOINS_MIN: i64 = 16;

/// The extents that start in one mebibyte of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Window {
    pub(super) ino: Ino,
    start: u64,
}

/// Whether the cluster can afford rewrites that take memory or disk space before they free any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpareCapacity {
    Plenty,
    /// Snapshots may take no more memory. Replacing an extent that a snapshot shares takes memory, so the bodies of
    /// snapshots are not rewritten.
    NoMemory,
    /// The disks are nearly full, so a body is rewritten only if that frees the body at once.
    NoSpace,
}

/// Decides what to rewrite in one state.
pub struct RewritePolicy<'a> {
    pub state: &'a State,
    /// Returns the length of a body, or `None` if the body cannot be read.
    pub body_length: &'a dyn Fn(LogIndex) -> Option<u32>,
    /// What the cluster can afford now.
    pub room: SpareCapacity,
    /// A file is idle if it was not written after this entry.
    pub rested: LogIndex,
    /// For tests: everything that a client has written counts as fragmented.
    pub is_eager: bool,
}

/// The rewrites for a window that is worth them.
pub struct FragmentedWindow {
    pub rewrites: Vec<Rewrite>,
    /// The [gain](Tally::gain) for each hundred bytes that the rewrites copy.
    pub gain_percent: i64,
    /// The file is not idle.
    pub is_busy: bool,
    /// The window is worth a rewrite only once the file is idle.
    pub(super) needs_idle_file: bool,
}

/// Sums over a group of extents: those in a window that refer to one body, or to any of several bodies.
#[derive(Clone, Copy, Default)]
struct Tally {
    /// The bytes of the extents, which a rewrite would write.
    bytes: i64,
    /// The most of these bytes that are in a single body.
    largest: i64,
    extents: i64,
    /// How many extents fewer there would be after a rewrite.
    joins: i64,
    /// The disk space that a rewrite would save: the extents' share of the dead bytes in their bodies. The value is
    /// negative if a rewrite would store shared bytes once more.
    saved: i64,
    /// A snapshot uses one of the bodies.
    is_in_snapshot: bool,
}

/// Which groups of a window to rewrite.
struct Choice {
    /// So many groups at the start of the list stay in place.
    staying: usize,
    /// The sum of the other groups.
    rewritten: Tally,
}

impl Window {
    /// The window of an extent that starts at this offset.
    pub(super) fn at(ino: Ino, offset: u64) -> Window {
        Window { ino, start: offset.saturating_sub(offset % WINDOW_BYTES) }
    }
}

impl RewritePolicy<'_> {
    /// Whether the file belongs to a running restore, which builds its copies under a hidden name. The restore compares
    /// the extents of its copies with those of the live files, so the copies must not be rewritten yet.
    pub(super) fn is_being_restored(&self, ino: Ino) -> bool {
        // The name of the file, and the names of all directories above it.
        let mut names = self.state.derived.upwards(ino).filter_map(|at| self.state.links_of(at).next());
        names.any(|(_, name)| name.as_bytes().starts_with(RestoreStep::HIDDEN.as_bytes()))
    }

    pub(super) fn is_idle(&self, ino: Ino) -> bool {
        self.state.inodes.get(&ino).is_none_or(|inode| inode.version <= self.rested)
    }

    /// The rewrites for a window. `None` if the window is not worth a rewrite, even once its file is idle.
    pub(super) fn examine(&self, Window { ino, start }: Window) -> Option<FragmentedWindow> {
        let within = self.state.extents.range((ino, start)..(ino, start.saturating_add(WINDOW_BYTES)));
        let mut extents: Vec<CopiedExtent> = within.map(|((_, offset), extent)| copied(*offset, extent)).collect();
        // On nearly full disks, even the eager mode of tests follows the normal rules, which take no further space.
        if self.is_eager && self.room != SpareCapacity::NoSpace {
            return self.examine_eagerly(ino, extents);
        }

        let groups = self.groups(&extents);
        let is_idle = self.is_idle(ino);
        let choice_now = choose(&groups, is_idle);
        // A window that is not worth a rewrite now may be worth one once its file is idle.
        let needs_idle_file = choice_now.is_none();
        let as_if_idle = true;
        let Choice { staying, rewritten } = choice_now.or_else(|| choose(&groups, as_if_idle))?;

        let chosen: BTreeMap<LogIndex, Tally> = groups.into_iter().skip(staying).collect();
        extents.retain(|extent| chosen.contains_key(&extent.index));
        let gain_percent = rewritten.gain().saturating_mul(100).checked_div(rewritten.bytes)?;
        Some(FragmentedWindow { rewrites: commands(ino, extents), gain_percent, is_busy: !is_idle, needs_idle_file })
    }

    /// For tests: rewrite all readable extents, unless all of them come from rewrites since the file's last change.
    fn examine_eagerly(&self, ino: Ino, mut extents: Vec<CopiedExtent>) -> Option<FragmentedWindow> {
        let version = self.state.inodes.get(&ino)?.version;
        extents.retain(|extent| (self.body_length)(extent.index).is_some());
        // A rewrite leaves the version alone, so only rewrites make extents that are newer than the version.
        let needs_rewrite = extents.iter().any(|extent| extent.index <= version);
        needs_rewrite.then(|| FragmentedWindow {
            rewrites: commands(ino, extents),
            gain_percent: i64::MAX,
            is_busy: false,
            needs_idle_file: false,
        })
    }

    /// Group the extents by their bodies, and leave out the bodies that must stay. A rewrite takes groups from the end
    /// of the list, so the groups that should rather stay come first: those whose rewrite would cost space, and then
    /// those with the most bytes.
    fn groups(&self, extents: &[CopiedExtent]) -> Vec<(LogIndex, Tally)> {
        let mut by_body = BTreeMap::<LogIndex, Tally>::new();
        for extent in extents {
            let group = by_body.entry(extent.index).or_default();
            *group = group.plus(Tally { bytes: extent.length.into(), extents: 1, ..Tally::default() });
        }
        let mut groups: Vec<_> = by_body
            .into_iter()
            .filter_map(|(index, group)| Some((index, self.with_saved_bytes(index, group)?)))
            .collect();
        // `false` sorts first.
        groups.sort_by_key(|(_, group)| (group.saved >= 0, Reverse(group.bytes)));
        count_joins(&mut groups, extents);
        groups
    }

    /// Complete the tally for the extents of one body. `None` if the body must stay, because it cannot be read, or
    /// because the spare capacity does not allow its rewrite.
    fn with_saved_bytes(&self, index: LogIndex, group: Tally) -> Option<Tally> {
        let stored = i64::from((self.body_length)(index)?).saturating_add(RECORD_BYTES);
        // The bytes of all extents that use the body, in any window and any file.
        let used = i64::try_from(*self.state.derived.bodies.get(&index)?).ok()?;
        let is_in_snapshot = self.state.is_in_snapshot(index);
        let is_affordable = match self.room {
            SpareCapacity::Plenty => true,
            SpareCapacity::NoMemory => !is_in_snapshot,
            // The body is freed at once only if this group is its last user.
            SpareCapacity::NoSpace => !is_in_snapshot && used == group.bytes,
        };
        if !is_affordable {
            return None;
        }

        // Rewriting all extents that use the body would write `used` bytes, and free `freed` bytes. Each group gets a
        // share of the difference, in proportion to its bytes. For example, `stored` is 100 KiB, and this group has 30
        // of the 60 KiB that are used. It saves half of 40 KiB, or costs 30 KiB if a manual snapshot keeps the body.
        let mut manual = self.state.snapshots.all().iter().filter(|snapshot| snapshot.record.schedule.is_none());
        let is_in_manual_snapshot = manual.any(|snapshot| snapshot.tree.derived.bodies.contains_key(&index));
        let freed = if is_in_manual_snapshot { 0 } else { stored };
        let saved = freed.saturating_sub(used).saturating_mul(group.bytes).checked_div(used)?;
        Some(Tally { largest: group.bytes, saved, is_in_snapshot, ..group })
    }
}

/// Count the joins of the groups. Two adjacent extents are joined if the groups of both are rewritten. A rewrite takes
/// a tail of the list, so if it takes the earlier of the two groups, it takes the later one too. The join therefore
/// counts for the earlier group.
fn count_joins(groups: &mut [(LogIndex, Tally)], extents: &[CopiedExtent]) {
    let positions: BTreeMap<LogIndex, usize> = groups.iter().map(|(index, _)| *index).zip(0..).collect();
    let neighbours = extents.iter().zip(extents.iter().skip(1));
    for (left, right) in neighbours.filter(|(left, right)| left.end() == right.start) {
        let (Some(of_left), Some(of_right)) = (positions.get(&left.index), positions.get(&right.index)) else {
            continue;
        };
        if let Some((_, group)) = groups.get_mut(*of_left.min(of_right)) {
            group.joins = group.joins.saturating_add(1);
        }
    }
}

/// Choose the longest tail of the list of groups that is worth a rewrite. `None` if no tail is.
fn choose(groups: &[(LogIndex, Tally)], is_idle: bool) -> Option<Choice> {
    let mut rewritten = Tally::default();
    let mut choice = None;
    // The tail grows from the end of the list, so a later choice is a longer one.
    for (staying, (_, group)) in groups.iter().enumerate().rev() {
        rewritten = rewritten.plus(*group);
        let is_whole = staying == 0;
        let is_worthwhile = rewritten.frees_enough(is_idle, is_whole) || rewritten.joins_enough();
        if rewritten.saved >= 0 && is_worthwhile {
            choice = Some(Choice { staying, rewritten });
        }
    }
    choice
}

impl Tally {
    fn plus(self, other: Tally) -> Tally {
        Tally {
            bytes: self.bytes.saturating_add(other.bytes),
            largest: self.largest.max(other.largest),
            extents: self.extents.saturating_add(other.extents),
            joins: self.joins.saturating_add(other.joins),
            saved: self.saved.saturating_add(other.saved),
            is_in_snapshot: self.is_in_snapshot || other.is_in_snapshot,
        }
    }

    /// The disk space that a rewrite saves, plus the worth of its joins.
    fn gain(&self) -> i64 {
        self.saved.saturating_add(self.joins.saturating_mul(EXTENT_BYTES))
    }

    /// The first rule: whether the gain is worth the copied bytes. `is_whole` says that all groups of the window are
    /// rewritten.
    fn frees_enough(&self, is_idle: bool, is_whole: bool) -> bool {
        // An idle file is worth more copying, unless a snapshot would keep the old bytes anyway.
        let needed = if is_idle && !self.is_in_snapshot {
            self.bytes / 3
        } else if is_whole {
            self.bytes
        } else {
            // Only some groups are rewritten. Their bytes will be copied again when the whole window is rewritten, so
            // this rewrite must gain more.
            self.bytes.saturating_mul(4)
        };
        self.gain() >= needed.max(GAIN_BYTES_MIN)
    }

    /// The second rule: whether at least three quarters of the extents are joined, and no body has over two fifths of
    /// the bytes.
    fn joins_enough(&self) -> bool {
        let joins_many = self.joins >= JOINS_MIN.max(self.extents.saturating_mul(3) / 4);
        let has_only_small_bodies = self.largest <= self.bytes.saturating_mul(2) / 5;
        joins_many && has_only_small_bodies
    }
}

/// An extent that begins at the file offset `start`, in the form in which a rewrite names it.
pub(super) fn copied(start: u64, &Extent { length, index, offset }: &Extent) -> CopiedExtent {
    CopiedExtent { start, length, index, offset }
}

/// Pack extents of one file into as many commands as their number and their bytes need. No extent is split between two
/// commands, because the first command would leave the old body partly dead, and so fragmented.
pub(super) fn commands(ino: Ino, extents: impl IntoIterator<Item = CopiedExtent>) -> Vec<Rewrite> {
    let mut rewrites = Vec::<Rewrite>::new();
    // The bytes of the last command, including the extent that is being added.
    let mut bytes = 0_usize;
    for extent in extents {
        bytes = bytes.saturating_add(extent.length as usize);
        match rewrites.last_mut() {
            Some(last) if bytes <= BODY_BYTES_MAX && last.extents.len() < REWRITE_EXTENTS_MAX => {
                last.extents.push(extent)
            }
            _ => {
                rewrites.push(Rewrite { ino, extents: vec![extent] });
                bytes = extent.length as usize;
            }
        }
    }
    rewrites
}
