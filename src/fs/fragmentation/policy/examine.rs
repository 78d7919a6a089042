//! Groups the extents of a window by their bodies, and gives each group a [`Tally`], from which [`choose`] picks the
//! groups to rewrite.

use super::rules::{Choice, FileActivity, Tally, choose};
use super::window::{WINDOW_BYTES, Window, commands, copied};
use crate::state::State;
use crate::{CopiedExtent, Ino, LogIndex, RestoreStep, Rewrite};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// What the log stores beside each body, at least.
const RECORD_BYTES: i64 = 128;

/// Whether the cluster can afford rewrites that take memory or disk space before they free any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpareCapacity {
    Plenty,
    /// Replacing an extent that a snapshot shares takes memory, so the bodies of snapshots are not rewritten.
    NoMemory,
    /// The disks are nearly full, so a body is rewritten only if that frees the body at once.
    NoSpace,
}

pub struct RewritePolicy<'a> {
    pub state: &'a State,
    /// Returns `None` if the body cannot be read.
    pub body_length: &'a dyn Fn(LogIndex) -> Option<u32>,
    pub room: SpareCapacity,
    /// The index of an entry from a while ago. A file is *idle* if it was not written after that entry.
    pub rested: LogIndex,
    /// For tests: everything that a client has written counts as fragmented.
    pub is_eager: bool,
}

pub struct FragmentedWindow {
    pub rewrites: Vec<Rewrite>,
    /// The [gain](Tally::gain), in percent of the copied bytes.
    pub gain_percent: i64,
    /// The file is not idle.
    pub is_busy: bool,
    /// The window is worth a rewrite only once the file is idle.
    pub(crate) needs_idle_file: bool,
}

impl RewritePolicy<'_> {
    /// A copy that a running restore has built is not rewritten. Before format 13, a merge compares extents, so a
    /// rewritten copy would look changed.
    pub(crate) fn is_being_restored(&self, ino: Ino) -> bool {
        let mut names = self.state.derived.upwards(ino).filter_map(|at| self.state.links_of(at).next());
        names.any(|(_, name)| name.as_bytes().starts_with(RestoreStep::HIDDEN.as_bytes()))
    }

    pub(crate) fn is_idle(&self, ino: Ino) -> bool {
        self.state.inodes.get(&ino).is_none_or(|inode| inode.version <= self.rested)
    }

    /// `None` if the window is not worth a rewrite, even once its file is idle.
    pub(crate) fn examine(&self, Window { ino, start }: Window) -> Option<FragmentedWindow> {
        let within = self.state.extents.range((ino, start)..(ino, start.saturating_add(WINDOW_BYTES)));
        let mut extents: Vec<CopiedExtent> = within.map(|((_, offset), extent)| copied(*offset, extent)).collect();
        // On nearly full disks, even the eager mode of tests follows the normal rules, which take no further space.
        if self.is_eager && self.room != SpareCapacity::NoSpace {
            return self.examine_eagerly(ino, extents);
        }

        let groups = self.groups(&extents);
        let activity = if self.is_idle(ino) { FileActivity::Idle } else { FileActivity::Busy };
        let choice_now = choose(&groups, activity);
        let needs_idle_file = choice_now.is_none();
        let Choice { staying, rewritten } = choice_now.or_else(|| choose(&groups, FileActivity::Idle))?;

        let chosen: BTreeMap<LogIndex, Tally> = groups.into_iter().skip(staying).collect();
        extents.retain(|extent| chosen.contains_key(&extent.index));
        // Extents are never empty, so the divisor is not 0.
        let gain_percent = rewritten.gain().saturating_mul(100).checked_div(rewritten.bytes)?;
        let is_busy = activity == FileActivity::Busy;
        Some(FragmentedWindow { rewrites: commands(ino, extents), gain_percent, is_busy, needs_idle_file })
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

    /// The groups in their order, without the bodies that must stay.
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
        groups.sort_by_key(|(_, group)| Reverse((group.costs_space(), group.bytes)));
        count_joins(&mut groups, extents);
        groups
    }

    /// `None` if the body cannot be read, or the spare capacity does not allow its rewrite.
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
        // share of the difference, in proportion to its bytes.
        let freed = if self.is_in_manual_snapshot(index) { 0 } else { stored };
        let saved = freed.saturating_sub(used).saturating_mul(group.bytes).checked_div(used)?;
        Some(Tally { largest: group.bytes, saved, is_in_snapshot, ..group })
    }

    fn is_in_manual_snapshot(&self, body: LogIndex) -> bool {
        let mut manual = self.state.snapshots.all().iter().filter(|snapshot| snapshot.record.schedule.is_none());
        manual.any(|snapshot| snapshot.tree.derived.bodies.contains_key(&body))
    }
}

/// Two adjacent extents are joined if the groups of both are rewritten. A tail with the earlier group has the later one
/// too, so the join counts for the earlier group.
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
