//! Keeps the leader's list of fragmented windows up to date.
//!
//! The tracker examines only the windows whose extents have changed since the state that it saw last. But an unchanged
//! window can become worth a rewrite too. So the tracker visits all extents at its first update, and again in three
//! cases:
//!
//! * Many bytes are *stranded*: dead, in a body that is still in use. For example, two files use different parts of one
//!   body, and one file is deleted. An index of the users of each body would find the other file without that visit,
//!   but would take memory on all nodes.
//! * Snapshots were deleted.
//! * The [`SpareCapacity`] has changed.

use super::policy::{FragmentedWindow, RewritePolicy, SpareCapacity, Window};
use crate::Ino;
use crate::state::State;
use itertools::Itertools;
use std::collections::{BTreeMap, BTreeSet};

/// All extents are visited when more than so many bytes are stranded for each extent of the tree.
const STRANDED_BYTES_PER_EXTENT: u64 = 1024;

#[derive(Default)]
pub struct FragmentationTracker {
    /// The state and the spare capacity at the last update.
    seen: Option<(State, SpareCapacity)>,
    /// The bytes that were stranded since the last visit of all extents.
    stranded: u64,
    /// The windows that are worth a rewrite now, each with its [`FragmentedWindow::gain_percent`].
    due: BTreeMap<Window, i64>,
    /// The fragmented windows that must wait until their file is idle, or its restore has ended.
    waiting: BTreeMap<Ino, BTreeSet<Window>>,
}

impl FragmentationTracker {
    /// Returns whether all extents were visited.
    pub fn update(&mut self, policy: &RewritePolicy) -> bool {
        let state = policy.state;
        let capacity = policy.room;
        let last_update = self.seen.replace((state.clone(), capacity));
        if let Some((old, old_capacity)) = last_update {
            self.stranded = self.stranded.saturating_add(stranded_bytes(&old, state));
            let has_stranded_much = self.stranded > state.extent_count().saturating_mul(STRANDED_BYTES_PER_EXTENT);
            let has_other_capacity = old_capacity != capacity;
            let needs_full_visit = has_other_capacity || has_stranded_much || has_lost_snapshots(&old, state);
            if !needs_full_visit {
                self.examine_changes(policy, &old);
                return false;
            }
        }
        self.examine_all(policy);
        true
    }

    /// Examine the windows that have changed since the state `old`, and those whose wait has ended.
    fn examine_changes(&mut self, policy: &RewritePolicy, old: &State) {
        let differences = old.extents.diff(&policy.state.extents, None);
        let changed = differences.map(|((ino, offset), ..)| Window::at(*ino, *offset)).dedup();
        let has_wait_ended = |ino: Ino| !policy.is_being_restored(ino) && policy.is_idle(ino);
        let ready: Vec<_> = self.waiting.extract_if(.., |ino, _| has_wait_ended(*ino)).collect();

        for window in changed.chain(ready.into_iter().flat_map(|(_, windows)| windows)) {
            self.examine(policy, window);
        }
    }

    fn examine_all(&mut self, policy: &RewritePolicy) {
        *self = FragmentationTracker { seen: self.seen.take(), ..FragmentationTracker::default() };
        let windows = policy.state.extents.iter().map(|((ino, offset), _)| Window::at(*ino, *offset));
        for window in windows.dedup() {
            self.examine(policy, window);
        }
    }

    /// The fragmented windows with at least this gain, the highest gain first.
    pub fn due(&self, gain_percent: i64) -> Vec<Window> {
        let worth = self.due.iter().filter(|(_, gain)| **gain >= gain_percent);
        worth.sorted_by_key(|(_, gain)| std::cmp::Reverse(**gain)).map(|(window, _)| *window).collect()
    }

    /// Examine one window again, and update the list. Returns what to rewrite there now, if anything.
    pub fn examine(&mut self, policy: &RewritePolicy, window: Window) -> Option<FragmentedWindow> {
        self.due.remove(&window);
        let fragmented = policy.examine(window)?;
        let waits_for_idle_file = fragmented.needs_idle_file && !policy.is_idle(window.ino);
        if waits_for_idle_file || policy.is_being_restored(window.ino) {
            self.waiting.entry(window.ino).or_default().insert(window);
            return None;
        }
        self.due.insert(window, fragmented.gain_percent);
        Some(fragmented)
    }
}

/// The bytes that have died between two states, in the bodies that are still in use.
fn stranded_bytes(old: &State, new: &State) -> u64 {
    let changed = old.derived.bodies.diff(&new.derived.bodies, None);
    let newly_dead = changed.filter_map(|(_, used_before, used_after)| match (used_before, used_after) {
        (Some(before), Some(after)) => before.checked_sub(*after),
        // The body is new, or is no longer in use.
        _ => None,
    });
    newly_dead.fold(0, u64::saturating_add)
}

/// Whether a deletion of snapshots may have made further rewrites worthwhile.
///
/// Each deletion of a manual snapshot counts. A schedule that replaces its oldest snapshot changes nothing, because the
/// new snapshot uses all bodies of the live tree. So scheduled snapshots count only if the number of snapshots has
/// fallen.
fn has_lost_snapshots(old: &State, new: &State) -> bool {
    let is_gone = |index| new.snapshots.records().all(|record| record.index != index);
    let mut manual = old.snapshots.records().filter(|record| record.schedule.is_none());
    manual.any(|record| is_gone(record.index)) || new.snapshots.all().len() < old.snapshots.all().len()
}
