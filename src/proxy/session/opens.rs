//! The inodes in use through this proxy, so that an unlinked file exists as long as a program uses it.
//!
//! The cluster asks each session about each orphan. The answer "not in use here" is final, because the last such answer
//! frees the file's space. So answering and opening use the same lock, and an inode cannot be opened here after that
//! answer.

use keelfs_fs::Ino;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most answers that are remembered. Only an open that races with an answer needs them, so old ones can be dropped.
const ANSWERED_MAX: usize = 65_536;

#[derive(Default)]
pub(crate) struct OpenInodes {
    counts: BTreeMap<Ino, u32>,
    /// The orphans among these that the cluster has asked about since the last call of [`OpenInodes::asked`].
    asked: BTreeSet<Ino>,
    answered: BTreeSet<Ino>,
    oldest_answers: VecDeque<Ino>,
}

impl OpenInodes {
    /// Count a use. `false`: this orphan was reported as not in use, so it counts as deleted.
    pub(crate) fn opened(&mut self, ino: Ino) -> bool {
        if self.answered.contains(&ino) {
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
                self.asked.remove(&ino);
            }
        }
    }

    /// The orphans that are not in use here. From now on they cannot be opened here.
    pub(crate) fn answer(&mut self, orphans: Vec<Ino>) -> Vec<Ino> {
        let (held, closed): (Vec<Ino>, Vec<Ino>) = orphans.into_iter().partition(|ino| self.counts.contains_key(ino));
        self.asked.extend(held);
        for ino in &closed {
            if self.answered.insert(*ino) {
                self.oldest_answers.push_back(*ino);
            }
        }
        while self.oldest_answers.len() > ANSWERED_MAX {
            if let Some(oldest) = self.oldest_answers.pop_front() {
                self.answered.remove(&oldest);
            }
        }
        closed
    }

    /// The orphans in use that the cluster has asked about since the last call.
    pub(crate) fn asked(&mut self) -> Vec<Ino> {
        std::mem::take(&mut self.asked).into_iter().collect()
    }

    /// The number of inodes in use.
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
        assert_eq!(opens.answer(vec![held, free]), [free]);
        assert!(!opens.opened(free), "its space may be freed at any time");
        assert!(opens.opened(held));
        assert_eq!((opens.asked(), opens.asked()), (vec![held], vec![]));
        opens.answer(vec![held]);
        opens.closed(held);
        opens.closed(held);
        assert_eq!(opens.asked(), [], "it is no longer in use");
        assert_eq!((opens.answer(vec![held]), opens.len()), (vec![held], 0));
    }
}
