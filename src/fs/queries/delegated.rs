//! Which queries must wait, because their answer may lack changes that a client has queued.

use crate::interface::query_description::Needs;
use crate::state::State;
use crate::{
    Answer, Blocked, Cause, DelegationEntry, Ino, LockHolder, LogIndex, Loss, LossCause, Name, Query, SessionId,
    Timestamp,
};
use keelfs_base::bugs::{self, Bug};

impl State {
    /// The delegations that must end before this query is answered. That of `holder`, who asks, does not count.
    pub fn blockers(&self, query: &Query, holder: SessionId) -> Vec<Blocked> {
        self.blockers_within(Ino::ROOT, query, holder)
    }

    /// The first of the [`State::blockers`].
    pub fn blocks(&self, query: &Query, holder: SessionId) -> Option<Blocked> {
        self.blockers(query, holder).first().copied()
    }

    pub(super) fn blockers_within(&self, root: Ino, query: &Query, holder: SessionId) -> Vec<Blocked> {
        let all = &self.delegations;
        let mut blockers = Vec::new();
        if all.active.iter().any(|(id, _)| *id != holder) && !bugs::is_enabled(Bug::ReadWithoutRecall) {
            let held = |ino| all.blocked(all.holder(ino).filter(|id| *id != holder)?, Cause::Inode(ino));
            blockers.extend(self.needed_by(root, query).into_iter().filter_map(held));
        }
        if let Query::TestLock { ino, session, owner, range, mode } = *query {
            blockers.extend(self.overdue_lock_holder(ino, LockHolder { session, owner, range, mode, pid: 0 }));
        }
        blockers.sort_by_key(|blocked| blocked.delegation);
        blockers.dedup_by_key(|blocked| blocked.delegation);
        blockers
    }

    /// The inodes whose queued changes the answer must contain.
    fn needed_by(&self, root: Ino, query: &Query) -> Vec<Ino> {
        match query.describe().needs {
            Needs::Nothing => Vec::new(),
            Needs::WithParent(ino) if ino != root => [ino].into_iter().chain(self.parent_of(ino)).collect(),
            Needs::Inode(ino) | Needs::WithParent(ino) => vec![ino],
            // A queued change of a name holds the inode at it.
            Needs::Name(parent, name) => vec![self.dentry(parent, name).map_or(parent, |found| found.ino)],
            Needs::Path(path) => self.deepest_on(root, path),
            Needs::Listing(ino) => {
                let mut inodes = vec![ino];
                if let Ok(Answer::Directory { entries, .. }) = self.answer(query) {
                    inodes.extend(entries.iter().map(|entry| entry.attributes.ino));
                }
                inodes
            }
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

    /// When a session last ended with a delegation, and so perhaps with queued changes. Zero: not lately.
    pub fn last_abandoned(&self) -> Timestamp {
        self.recorded_losses().map(|loss| loss.time).fold(self.delegations.abandoned, Timestamp::max)
    }

    pub fn recorded_losses(&self) -> impl Iterator<Item = &Loss> {
        self.delegations.losses.iter().map(|(_, loss)| loss)
    }

    /// The sessions with a delegation that are silent beyond their lifetime.
    pub fn overdue_holders(&self) -> impl Iterator<Item = SessionId> {
        self.delegations.active.iter().map(|(session, _)| *session).filter(|session| self.is_overdue(*session))
    }

    /// The recorded losses, and those that overdue holders may still have. Oldest first.
    pub(super) fn losses(&self) -> Vec<Loss> {
        let threatened = self.overdue_holders().filter_map(|session| self.loss_of(session, LossCause::Silent));
        let mut losses: Vec<Loss> = self.recorded_losses().cloned().chain(threatened).collect();
        losses.sort_by_key(|loss| loss.time);
        losses
    }

    /// The delegations whose holders have sent a request within this time.
    pub fn delegations_heard_within(&self, ns: u64) -> Vec<LogIndex> {
        let since = self.cluster.0.saturating_sub(ns);
        let is_heard = |id| self.sessions.get(id).is_some_and(|session| session.last_seen.0 >= since);
        self.delegations.active.iter().filter(|(id, _)| is_heard(id)).map(|(_, delegation)| delegation.id).collect()
    }

    pub(super) fn list_delegations(&self) -> Vec<DelegationEntry> {
        let all = self.delegations.active.iter().filter_map(|(session, delegation)| {
            let held: Vec<Ino> = self.delegations.held_by(*session).collect();
            let cause = delegation.recalled.filter(|_| delegation.is_awaited());
            let awaited = cause.map(|cause| if let Cause::Inode(ino) = cause { ino } else { Ino::ROOT });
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
