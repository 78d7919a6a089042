//! Which queries must wait, because their answer may lack changes that a client has queued.

use crate::state::State;
use crate::state::delegations::Share;
use crate::{Answer, Blocked, Cause, DelegationEntry, Ino, Name, Query, SessionId, Timestamp};
use keelfs_base::bugs::{self, Bug};

impl State {
    /// The first delegation that must end before this query is answered. That of `holder`, who asks, does not count.
    pub fn blocks(&self, query: &Query, holder: SessionId) -> Option<Blocked> {
        self.blocks_within(Ino::ROOT, query, holder)
    }

    pub(super) fn blocks_within(&self, root: Ino, query: &Query, holder: SessionId) -> Option<Blocked> {
        let all = &self.delegations;
        (all.active.iter().any(|(id, _)| *id != holder) && !bugs::is_enabled(Bug::ReadWithoutRecall)).then_some(())?;
        let held = |ino| all.blocked(all.holder(ino).filter(|id| *id != holder)?, Cause::Inode(ino));
        match query {
            // A queued change of a name holds the inode at it.
            Query::Lookup { parent, name } => held(self.dentry(*parent, name).map_or(*parent, |found| found.ino)),
            Query::Resolve { path } => self.deepest_on(root, path).into_iter().find_map(held),
            Query::Parent { ino } => held(*ino).or_else(|| held(self.parent_of(*ino).filter(|_| *ino != root)?)),
            Query::ReadDirectory { ino, .. } => held(*ino).or_else(|| {
                let Ok(Answer::Directory { entries, .. }) = self.answer(query) else { return None };
                entries.iter().find_map(|entry| held(entry.attributes.ino))
            }),
            // An operator needs these most while a holder hangs.
            Query::Space { .. } | Query::Locks { .. } | Query::Quotas { .. } | Query::Snapshots { .. } => None,
            _ => held(query.inode()?),
        }
    }

    /// Where the walk of a path turns back or ends. A queue cannot move or remove the directories above these.
    fn deepest_on(&self, root: Ino, path: &[u8]) -> Vec<Ino> {
        let (mut at, mut deepest) = (root, Vec::new());
        for component in path.split(|byte| *byte == b'/').filter(|component| !matches!(*component, b"" | b".")) {
            let next = if component == b".." {
                deepest.push(at);
                if at == root { Some(at) } else { self.parent_of(at) }
            } else {
                Name::new(component).ok().and_then(|name| Some(self.dentry(at, &name)?.ino))
            };
            let Some(next) = next else { break };
            at = next;
        }
        deepest.push(at);
        deepest
    }

    /// When a session last expired with a delegation, and so perhaps with queued changes. Zero: not since the snapshot
    /// from which this state was loaded.
    pub fn last_abandoned(&self) -> Timestamp {
        self.delegations.abandoned
    }

    pub(super) fn list_delegations(&self) -> Vec<DelegationEntry> {
        let all = self.delegations.active.iter().filter_map(|(session, delegation)| {
            let shares = self.delegations.shares.iter();
            let held: Vec<Ino> = shares
                .filter(|((_, id), share)| id == session && **share == Share::Held)
                .map(|(key, _)| key.0)
                .collect();
            let awaited = delegation.recalled.map(|cause| if let Cause::Inode(ino) = cause { ino } else { Ino::ROOT });
            let path = |ino| self.path_of(ino).into();
            Some(DelegationEntry {
                session: *session,
                inodes: held.len() as u32,
                path: path(*held.first()?),
                awaited: awaited.map(path),
            })
        });
        all.collect()
    }
}
