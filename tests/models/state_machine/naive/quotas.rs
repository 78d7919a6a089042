//! Quotas. The model lets a command happen, counts the whole tree, and takes the command back if a quota is exceeded by
//! more than before.

use super::{Answered, Naive};
use crate::state_machine::world::World;
use keelfs_fs::*;
use std::collections::BTreeMap;

/// What is below a directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Count {
    files: u64,
    bytes: u64,
}

impl Naive {
    pub(super) fn set_quota(&mut self, ino: Ino, quota: Quota) -> Outcome {
        self.open_for_names(ino)?;
        if self.who.uid != 0 {
            return Err(Refusal::NotPermitted);
        }
        self.node(ino)?.quota = quota.is_limited().then_some(quota);
        self.done(ino)
    }

    fn has_quotas(&self) -> bool {
        self.nodes.values().any(|node| node.quota.is_some())
    }

    pub(super) fn within_quotas(&mut self, run: impl FnOnce(&mut Naive) -> Outcome) -> Outcome {
        if !self.has_quotas() {
            return run(self);
        }
        let before = self.clone();
        let outcome = run(self);
        match self.check_growth_since(&before) {
            Err(refusal) if outcome.is_ok() => {
                *self = before;
                Err(refusal)
            }
            _ => outcome,
        }
    }

    /// An allocation is refused as if it filled its range.
    pub(super) fn check_allocation(&self, ino: Ino, offset: usize, length: usize) -> Answered {
        if !self.has_quotas() {
            return Ok(());
        }
        let mut filled = self.clone();
        let bytes = &mut filled.node(ino)?.bytes;
        bytes.resize(bytes.len().max(offset + length), None);
        bytes[offset..offset + length].fill(Some(0));
        filled.check_growth_since(self)
    }

    fn check_growth_since(&self, before: &Naive) -> Answered {
        let old: BTreeMap<Ino, Count> = before.counts().map(|(ino, _, count)| (ino, count)).collect();
        let exceeds = |limit: Option<u64>, old: u64, new: u64| new > old && limit.is_some_and(|limit| new > limit);
        let exceeded = self.counts().any(|(ino, quota, new)| {
            let old = old.get(&ino).copied().unwrap_or(new);
            exceeds(quota.files, old.files, new.files) || exceeds(quota.bytes, old.bytes, new.bytes)
        });
        if exceeded { Err(Refusal::QuotaExceeded) } else { Ok(()) }
    }

    fn counts(&self) -> impl Iterator<Item = (Ino, Quota, Count)> + '_ {
        self.nodes.iter().filter_map(|(ino, node)| Some((*ino, node.quota?, self.count(*ino))))
    }

    fn count(&self, directory: Ino) -> Count {
        self.nodes[&directory].entries.iter().fold(Count::default(), |sum, (_, ino)| {
            let below = self.count(*ino);
            let own = self.nodes[ino].bytes.iter().flatten().count() as u64;
            Count { files: sum.files + 1 + below.files, bytes: sum.bytes + own + below.bytes }
        })
    }

    fn path(&self, ino: Ino) -> String {
        match self.names(ino).first() {
            _ if ino == Ino::ROOT => "/".to_owned(),
            Some((Ino::ROOT, name)) => format!("/{name}"),
            Some((parent, name)) => format!("{}/{name}", self.path(*parent)),
            None => format!("<inode {}>", ino.0),
        }
    }

    pub(super) fn compare_quotas(&self, world: &World) {
        for below in self.nodes.iter().filter(|(_, node)| node.kind == FileKind::Directory).map(|(ino, _)| *ino) {
            let expected = self.counts().filter(|(ino, ..)| self.is_below(*ino, below)).map(|(ino, quota, count)| {
                QuotaUse { ino, path: self.path(ino).into(), quota, bytes: count.bytes, files: count.files }
            });
            let found = world.ask(Query::Quotas { below, after: Ino(0), limit: 99 });
            assert_eq!(found, Ok(Answer::Quotas(expected.collect())), "quotas below {below:?}");
        }
    }
}
