//! Keeps the leader's list of fragmented windows up to date.
//!
//! A *window* is one mebibyte of a file. Its data lies in *bodies*, the data parts of log entries. A window is
//! fragmented if it has many small extents, or if its bodies contain many *dead* bytes, which no file uses. A
//! [`RewritePolicy`] decides whether a window is worth a *rewrite*, which copies its data into a new body.
//!
//! The tracker compares the state with the one that it saw last, and examines only the windows whose extents have
//! changed. So its work grows with the changes.
//!
//! But an unchanged window can become worth a rewrite too. So the tracker visits all extents at its first update, and
//! again in three cases:
//!
//! * Many bytes are *stranded*: dead, in a body that is still in use. For example, two files use different parts of one
//!   body, and one file is deleted. That may fragment a window of the other file. An index of the users of each body
//!   would find that file without a visit of all extents, but would take memory on all nodes.
//! * Snapshots were deleted. The policy puts off some rewrites of bodies that snapshots use.
//! * The [`SpareCapacity`] has changed. The policy puts off some rewrites while memory or disk space is short.

use super::policy::{FragmentedWindow, RewritePolicy, SpareCapacity, Window};
use crate::Ino;
use crate::state::State;
use itertools::Itertools;
use std::collections::{BTreeMap, BTreeSet};

/// All extents are visited when more than so many bytes are stranded for each extent of the tree.
const STRANDED_BYTES_PER_EXTENT: u64 = 1024;

/// The leader's list of fragmented windows.
#[derive(Default)]
pub struct FragmentationTracker {
    /// The state and the spare capacity at the last update.
    seen: Option<(State, SpareCapacity)>,
    /// The bytes that were stranded since the last visit of all extents.
    stranded: u64,
    /// The windows that are worth a rewrite now, each with its *gain* ([`FragmentedWindow::gain_percent`]).
    due: BTreeMap<Window, i64>,
    /// The fragmented windows that must wait, by file. There are two reasons to wait:
    ///
    /// * The rewrite pays only once the file is *idle*: not written for a while.
    /// * A running restore has built the file. The restore may compare the file's extents with those of the live file,
    ///   and a rewrite would make equal files look different.
    waiting: BTreeMap<Ino, BTreeSet<Window>>,
}

impl FragmentationTracker {
    /// Bring the list up to date with the state of `policy`. Returns whether all extents were visited.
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

    /// Forget all results, and examine every window that has extents.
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
/// A rewrite cannot free a body that a snapshot uses. The policy treats the two kinds of snapshots differently:
///
/// * A manual snapshot may keep its bodies forever, so the policy expects to free none of them. Each deletion counts.
/// * For scheduled snapshots, the policy only asks whether any of them uses a body. A schedule that replaces its oldest
///   snapshot does not turn that answer to no, because the new snapshot uses all bodies of the live tree. So a deletion
///   counts only if the number of snapshots has fallen.
fn has_lost_snapshots(old: &State, new: &State) -> bool {
    let is_gone = |index| new.snapshots.records().all(|record| record.index != index);
    let mut manual = old.snapshots.records().filter(|record| record.schedule.is_none());
    manual.any(|record| is_gone(record.index)) || new.snapshots.all().len() < old.snapshots.all().len()
}
