//! Whether the extents in one mebibyte of a file are worth a rewrite.
//!
//! They are grouped by their bodies. The largest groups stay in place, until one of two rules holds for the rest:
//!
//! | rule | why it writes little |
//! |---|---|
//! | it frees as much as it writes, or a third of that if the file is_idle | only writes of clients make bytes dead |
//! | it joins many extents, and no body has more than two fifths of the bytes | each byte moves into a much larger body |
//!
//! What a copy or a manual snapshot shares counts against the freed bytes, and no rewrite may have a loss. Scheduled
//! snapshots go by themselves, so what they share is rewritten while there is [`SpareCapacity`].

use crate::state::State;
use crate::state::records::Extent;
use crate::{CopiedExtent, Ino, LogIndex, RestoreStep, Rewrite};
use keelfs_base::limits::BODY_BYTES_MAX;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const WINDOW_BYTES: u64 = BODY_BYTES_MAX as u64;
/// So many extents fit into one command, and are applied in some milliseconds.
const REWRITE_EXTENTS_MAX: usize = 4096;
/// An extent counts as so many dead bytes, for its memory and the time to read it.
const EXTENT_BYTES: i64 = 384;
/// What the log stores beside each body, at least.
const RECORD_BYTES: i64 = 128;
/// Less is not worth an entry.
pub(super) const GAIN_BYTES_MIN: i64 = 16 << 10;
const JOINS_MIN: i64 = 16;

/// The extents that start in one mebibyte of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Window {
    pub(super) ino: Ino,
    start: u64,
}

/// What a rewrite may take before it frees something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpareCapacity {
    Plenty,
    /// Snapshots may take no more memory, so their bodies stay.
    NoMemory,
    /// Only those bodies are rewritten that become dead at once.
    NoSpace,
}

pub struct RewritePolicy<'a> {
    pub state: &'a State,
    /// `None`: the body cannot be read.
    pub body_length: &'a dyn Fn(LogIndex) -> Option<u32>,
    pub room: SpareCapacity,
    /// A file is_idle if it was not written after this entry.
    pub rested: LogIndex,
    /// For tests: whatever a client has written is fragmented.
    pub is_eager: bool,
}

pub struct FragmentedWindow {
    pub rewrites: Vec<Rewrite>,
    /// The freed bytes for each hundred that are written.
    pub gain_percent: i64,
    /// The file is being written.
    pub is_busy: bool,
    /// It is worth a rewrite only when the file is_idle.
    pub(super) needs_idle_file: bool,
}

/// Sums over the extents of some bodies.
#[derive(Clone, Copy, Default)]
struct Tally {
    bytes: i64,
    /// The most of them that one body has.
    largest: i64,
    extents: i64,
    /// How many extents fewer there would be.
    joins: i64,
    /// Their share of the dead bytes of the bodies. Negative: a rewrite would store them once more.
    dead: i64,
    is_in_snapshot: bool,
}

impl Window {
    pub(super) fn at(ino: Ino, offset: u64) -> Window {
        Window { ino, start: offset.saturating_sub(offset % WINDOW_BYTES) }
    }
}

impl RewritePolicy<'_> {
    /// A restore compares the extents of its hidden copies with those of the live files, so the copies must wait.
    pub(super) fn is_due(&self, ino: Ino, needs_idle_file: bool) -> bool {
        let mut names = self.state.derived.upwards(ino).filter_map(|at| self.state.links_of(at).next());
        let is_hidden = names.any(|(_, name)| name.as_bytes().starts_with(RestoreStep::HIDDEN.as_bytes()));
        !is_hidden && (!needs_idle_file || self.is_idle(ino))
    }

    fn is_idle(&self, ino: Ino) -> bool {
        self.state.inodes.get(&ino).is_none_or(|inode| inode.version <= self.rested)
    }

    pub(super) fn examine(&self, Window { ino, start }: Window) -> Option<FragmentedWindow> {
        let within = self.state.extents.range((ino, start)..(ino, start.saturating_add(WINDOW_BYTES)));
        let mut extents: Vec<CopiedExtent> = within.map(|((_, start), extent)| copied(*start, extent)).collect();
        if self.is_eager && self.room != SpareCapacity::NoSpace {
            return self.eagerly(ino, extents);
        }
        let groups = self.groups(&extents);
        let now = choose(&groups, self.is_idle(ino));
        let needs_idle_file = now.is_none();
        let (kept, tally) = now.or_else(|| choose(&groups, true))?;
        let chosen: BTreeMap<LogIndex, Tally> = groups.into_iter().skip(kept).collect();
        extents.retain(|extent| chosen.contains_key(&extent.index));
        let gain_percent = tally.gain().saturating_mul(100).checked_div(tally.bytes)?;
        Some(FragmentedWindow { rewrites: commands(ino, extents), gain_percent, is_busy: !self.is_idle(ino), needs_idle_file })
    }

    fn eagerly(&self, ino: Ino, mut extents: Vec<CopiedExtent>) -> Option<FragmentedWindow> {
        let version = self.state.inodes.get(&ino)?.version;
        extents.retain(|extent| (self.body_length)(extent.index).is_some());
        let is_new = extents.iter().any(|extent| extent.index <= version);
        is_new.then(|| FragmentedWindow {
            rewrites: commands(ino, extents),
            gain_percent: i64::MAX,
            is_busy: false,
            needs_idle_file: false,
        })
    }

    /// The bodies that may be rewritten: first those that would be stored once more, then those with the most bytes.
    fn groups(&self, extents: &[CopiedExtent]) -> Vec<(LogIndex, Tally)> {
        let mut groups = BTreeMap::<LogIndex, Tally>::new();
        for extent in extents {
            let group = groups.entry(extent.index).or_default();
            *group = group.plus(Tally { bytes: extent.length.into(), extents: 1, ..Tally::default() });
        }
        let mut groups: Vec<_> = groups
            .into_iter()
            .filter_map(|(index, group)| Some((index, self.with_dead_bytes(index, group)?)))
            .collect();
        groups.sort_by_key(|(_, group)| (group.dead >= 0, Reverse(group.bytes)));
        // Two neighbours are joined if both are rewritten. So the join counts for the one that is first to stay.
        let ranks: BTreeMap<LogIndex, usize> = groups.iter().map(|(index, _)| *index).zip(0..).collect();
        for (left, right) in
            extents.iter().zip(extents.iter().skip(1)).filter(|(left, right)| left.end() == right.start)
        {
            let rank = ranks.get(&left.index).min(ranks.get(&right.index));
            if let Some((_, group)) = rank.and_then(|rank| groups.get_mut(*rank)) {
                group.joins = group.joins.saturating_add(1);
            }
        }
        groups
    }

    /// `None`: the body must stay.
    fn with_dead_bytes(&self, index: LogIndex, group: Tally) -> Option<Tally> {
        let length = i64::from((self.body_length)(index)?).saturating_add(RECORD_BYTES);
        let used = i64::try_from(*self.state.derived.bodies.get(&index)?).ok()?;
        let is_in_snapshot = self.state.is_in_snapshot(index);
        let has_room = match self.room {
            SpareCapacity::Plenty => true,
            SpareCapacity::NoMemory => !is_in_snapshot,
            SpareCapacity::NoSpace => !is_in_snapshot && used == group.bytes,
        };
        let mut manual = self.state.snapshots.all().iter().filter(|snapshot| snapshot.record.schedule.is_none());
        let freed = if manual.any(|snapshot| snapshot.tree.derived.bodies.contains_key(&index)) { 0 } else { length };
        let dead = freed.saturating_sub(used).saturating_mul(group.bytes).checked_div(used)?;
        has_room.then_some(Tally { largest: group.bytes, dead, is_in_snapshot, ..group })
    }
}

/// How many of the groups stay, and the sum of the others.
fn choose(groups: &[(LogIndex, Tally)], is_idle: bool) -> Option<(usize, Tally)> {
    let (mut sum, mut chosen) = (Tally::default(), None);
    for (kept, (_, group)) in groups.iter().enumerate().rev() {
        sum = sum.plus(*group);
        if sum.dead >= 0 && (sum.frees_enough(is_idle, kept == 0) || sum.joins_enough()) {
            chosen = Some((kept, sum));
        }
    }
    chosen
}

impl Tally {
    fn plus(self, other: Tally) -> Tally {
        Tally {
            bytes: self.bytes.saturating_add(other.bytes),
            largest: self.largest.max(other.largest),
            extents: self.extents.saturating_add(other.extents),
            joins: self.joins.saturating_add(other.joins),
            dead: self.dead.saturating_add(other.dead),
            is_in_snapshot: self.is_in_snapshot || other.is_in_snapshot,
        }
    }

    fn gain(&self) -> i64 {
        self.dead.saturating_add(self.joins.saturating_mul(EXTENT_BYTES))
    }

    /// A snapshot would keep the old bytes, so rest is no reason to write more. A part of a busy window must free much,
    /// because it will be written again with the whole.
    fn frees_enough(&self, is_idle: bool, is_whole: bool) -> bool {
        let needed = match (is_idle && !self.is_in_snapshot, is_whole) {
            (true, _) => self.bytes / 3,
            (false, true) => self.bytes,
            (false, false) => self.bytes.saturating_mul(4),
        };
        self.gain() >= needed.max(GAIN_BYTES_MIN)
    }

    fn joins_enough(&self) -> bool {
        self.joins >= JOINS_MIN.max(self.extents.saturating_mul(3) / 4)
            && self.largest <= self.bytes.saturating_mul(2) / 5
    }
}

pub(super) fn copied(start: u64, &Extent { length, index, offset }: &Extent) -> CopiedExtent {
    CopiedExtent { start, length, index, offset }
}

/// No extent is cut: the rest of its body would be the next to wear.
pub(super) fn commands(ino: Ino, extents: impl IntoIterator<Item = CopiedExtent>) -> Vec<Rewrite> {
    let (mut rewrites, mut bytes) = (Vec::<Rewrite>::new(), 0_usize);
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
