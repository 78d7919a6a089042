//! The inodes in use through this proxy, so that an unlinked file exists as long as a program uses it.
//!
//! The front end decides what a *use* is. A mount counts an inode that a program has open, and may also count one that
//! the kernel merely remembers from a lookup.
//!
//! A report that an orphan is unused here is final, because the last such report frees the file's space. So
//! [`OpenInodes`] remembers the reported orphans, and refuses to open them. The proxy keeps it under one lock, so that
//! a report and an open cannot overlap.

use keelfs_fs::Ino;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Only an open that races with the report needs a reported orphan, so old ones can be forgotten.
const REPORTED_MAX: usize = 65_536;

#[derive(Default)]
pub(crate) struct OpenInodes {
    counts: BTreeMap<Ino, u32>,
    /// The orphans that the cluster has asked about, but that are still in use.
    used_orphans: BTreeSet<Ino>,
    /// The orphans that were reported as unused.
    reported: BTreeSet<Ino>,
    /// The same inodes as in `reported`, the oldest report first.
    report_order: VecDeque<Ino>,
}

impl OpenInodes {
    /// Count a use. `false`: this orphan was reported as unused, so it counts as deleted.
    pub(crate) fn opened(&mut self, ino: Ino) -> bool {
        if self.reported.contains(&ino) {
            return false;
        }
        *self.counts.entry(ino).or_default() += 1;
        true
    }

    pub(crate) fn closed(&mut self, ino: Ino) {
        if let Some(count) = self.counts.get_mut(&ino) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&ino);
                self.used_orphans.remove(&ino);
            }
        }
    }

    /// Returns the unused ones of these orphans, which the caller must report. From now on they cannot be opened here.
    pub(crate) fn prepare_report(&mut self, orphans: Vec<Ino>) -> Vec<Ino> {
        let (used, unused): (Vec<Ino>, Vec<Ino>) = orphans.into_iter().partition(|ino| self.counts.contains_key(ino));
        self.used_orphans.extend(used);
        for ino in &unused {
            let is_new = self.reported.insert(*ino);
            if is_new {
                self.report_order.push_back(*ino);
            }
        }
        while self.report_order.len() > REPORTED_MAX {
            if let Some(oldest) = self.report_order.pop_front() {
                self.reported.remove(&oldest);
            }
        }
        unused
    }

    pub(crate) fn take_used_orphans(&mut self) -> Vec<Ino> {
        std::mem::take(&mut self.used_orphans).into_iter().collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.counts.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_orphan_cannot_be_opened_after_it_was_reported_as_not_in_use() {
        let (mut opens, held, free) = (OpenInodes::default(), Ino(5), Ino(6));
        assert!(opens.opened(held) && opens.opened(held) && opens.opened(free));
        opens.closed(held);
        opens.closed(free);
        opens.closed(free);
        assert_eq!(opens.prepare_report(vec![held, free]), [free]);
        assert!(!opens.opened(free), "its space may be freed at any time");
        assert!(opens.opened(held));
        assert_eq!((opens.take_used_orphans(), opens.take_used_orphans()), (vec![held], vec![]));
        opens.prepare_report(vec![held]);
        opens.closed(held);
        opens.closed(held);
        assert_eq!(opens.take_used_orphans(), [], "it is no longer in use");
        assert_eq!((opens.prepare_report(vec![held]), opens.len()), (vec![held], 0));
    }
}
