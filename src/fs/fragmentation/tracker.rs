//! Finds fragmented windows by comparing the state with the one that it saw last. The work grows with the changes.
//!
//! A change can also wear a window elsewhere, which uses the rest of the same body. An index of the users of each body
//! would take memory on all nodes. Instead all extents are visited again when so many bytes have died in that way that
//! the visit costs little beside them. They are also visited at the beginning, and when more may be rewritten than
//! before.

use super::policy::{RewritePolicy, SpareCapacity, Window, FragmentedWindow};
use crate::Ino;
use crate::state::State;
use itertools::Itertools;
use std::collections::{BTreeMap, BTreeSet};

/// All extents are visited after so many stranded bytes for each of them.
const STRANDED_BYTES_PER_EXTENT: u64 = 1024;

#[derive(Default)]
pub struct FragmentationTracker {
    seen: Option<(State, SpareCapacity)>,
    /// Bytes that have died since the last visit of all extents, in bodies that are still used.
    stranded: u64,
    /// FragmentedWindow windows with their gains.
    due: BTreeMap<Window, i64>,
    /// Windows that are due when their file is_idle.
    waiting: BTreeMap<Ino, BTreeSet<Window>>,
}

impl FragmentationTracker {
    /// Returns whether it has visited all extents.
    pub fn update(&mut self, policy: &RewritePolicy) -> bool {
        let state = policy.state;
        let seen = self.seen.replace((state.clone(), policy.room));
        if let Some((old, _)) = &seen {
            self.stranded = self.stranded.saturating_add(stranded_bytes(old, state));
        }
        let has_stranded_much = self.stranded > state.extent_count().saturating_mul(STRANDED_BYTES_PER_EXTENT);
        match seen {
            Some((old, room)) if room == policy.room && !has_stranded_much && !has_lost_snapshots(&old, state) => {
                let changed = old.extents.diff(&state.extents, None).map(|((ino, at), ..)| Window::at(*ino, *at));
                let rested: Vec<_> = self.waiting.extract_if(.., |ino, _| policy.is_due(*ino, true)).collect();
                let windows = changed.dedup().chain(rested.into_iter().flat_map(|(_, windows)| windows));
                windows.for_each(|window| _ = self.examine(policy, window));
                false
            }
            _ => {
                *self = FragmentationTracker { seen: self.seen.take(), ..FragmentationTracker::default() };
                let windows = state.extents.iter().map(|((ino, at), _)| Window::at(*ino, *at));
                windows.dedup().for_each(|window| _ = self.examine(policy, window));
                true
            }
        }
    }

    /// The fragmented windows with at least this gain, those that free most first.
    pub fn due(&self, gain_percent: i64) -> Vec<Window> {
        let worth = self.due.iter().filter(|(_, gain)| **gain >= gain_percent);
        worth.sorted_by_key(|(_, gain)| std::cmp::Reverse(**gain)).map(|(window, _)| *window).collect()
    }

    /// RewritePolicy one window again. Returns what to rewrite now.
    pub fn examine(&mut self, policy: &RewritePolicy, window: Window) -> Option<FragmentedWindow> {
        self.due.remove(&window);
        let fragmented = policy.examine(window)?;
        if !policy.is_due(window.ino, fragmented.needs_idle_file) {
            self.waiting.entry(window.ino).or_default().insert(window);
            return None;
        }
        self.due.insert(window, fragmented.gain_percent);
        Some(fragmented)
    }
}

fn stranded_bytes(old: &State, new: &State) -> u64 {
    let changed = old.derived.bodies.diff(&new.derived.bodies, None);
    changed.filter_map(|(_, before, after)| before?.checked_sub(*after?)).fold(0, u64::saturating_add)
}

/// A schedule that only rotates does not count: its new snapshot has all that the live tree has.
fn has_lost_snapshots(old: &State, new: &State) -> bool {
    let is_gone = |index| new.snapshots.records().all(|record| record.index != index);
    let mut manual = old.snapshots.records().filter(|record| record.schedule.is_none());
    manual.any(|record| is_gone(record.index)) || new.snapshots.all().len() < old.snapshots.all().len()
}
