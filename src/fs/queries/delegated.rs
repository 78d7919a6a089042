//! Finds the queries that must wait for the queued changes of another mount. Also lists, for operators, which mounts
//! may have such changes, or may have lost them.

use crate::interface::query_description::Needs;
use crate::state::State;
use crate::{
    Answer, Blocked, Cause, DelegationEntry, Ino, LockHolder, LogIndex, Loss, LossCause, Name, Query, SessionId,
    Timestamp,
};
use keelfs_base::bugs::{self, Bug};

impl State {
    /// The delegations that must end before this query is answered. That of the session `asker` does not count.
    pub fn blockers(&self, query: &Query, asker: SessionId) -> Vec<Blocked> {
        self.blockers_within(Ino::ROOT, query, asker)
    }

    pub fn blocks(&self, query: &Query, asker: SessionId) -> Option<Blocked> {
        self.blockers(query, asker).first().copied()
    }

    /// As [`State::blockers`], for a client whose paths begin at the directory `root`.
    pub(super) fn blockers_within(&self, root: Ino, query: &Query, asker: SessionId) -> Vec<Blocked> {
        let mut blockers = self.borrowers_in_the_way(root, query, asker);

        // The leader ends the session of an overdue lock holder only when the state records that the lock is needed. A
        // query cannot change the state, so it reports a blocker, whose recall is a log entry.
        if let Query::TestLock { ino, session, owner, range, mode } = *query {
            blockers.extend(self.overdue_lock_holder(ino, LockHolder { session, owner, range, mode, pid: 0 }));
        }

        // Several needed inodes may belong to one delegation.
        blockers.sort_by_key(|blocked| blocked.delegation);
        blockers.dedup_by_key(|blocked| blocked.delegation);
        blockers
    }

    fn borrowers_in_the_way(&self, root: Ino, query: &Query, asker: SessionId) -> Vec<Blocked> {
        let delegations = &self.delegations;
        let has_no_other_borrowers = delegations.active.iter().all(|(session, _)| *session == asker);
        // `ReadWithoutRecall` is a deliberate bug for the simulation: the answer lacks the queued changes.
        if has_no_other_borrowers || bugs::is_enabled(Bug::ReadWithoutRecall) {
            return Vec::new();
        }
        let blocked_by_other = |ino| {
            let other = delegations.borrower(ino).filter(|session| *session != asker)?;
            delegations.blocked(other, Cause::Inode(ino))
        };
        self.needed_by(root, query).into_iter().filter_map(blocked_by_other).collect()
    }

    fn needed_by(&self, root: Ino, query: &Query) -> Vec<Ino> {
        match query.describe().needs {
            Needs::Nothing => Vec::new(),
            // For the client, `root` has no parent but itself.
            Needs::WithParent(ino) if ino != root => [ino].into_iter().chain(self.parent_of(ino)).collect(),
            Needs::Inode(ino) | Needs::WithParent(ino) => vec![ino],
            // A mount must have borrowed the inode at a name to queue its removal or replacement, and the directory to
            // queue its creation.
            Needs::Name(parent, name) => vec![self.dentry(parent, name).map_or(parent, |found| found.ino)],
            Needs::Path(path) => self.deepest_on(root, path),
            Needs::Listing(ino) => {
                let mut inodes = vec![ino];
                // A trial answer shows which entries are on the page.
                if let Ok(Answer::Directory { entries, .. }) = self.answer(query) {
                    inodes.extend(entries.iter().map(|entry| entry.attributes.ino));
                }
                inodes
            }
        }
    }

    /// The inodes that the lookup of a path needs. For `a/b/../c`, these are `a/b`, where the walk turns back, and
    /// `a/c`, where it ends. If a name is missing, the walk ends at the directory that lacks it.
    ///
    /// The directories above need no recall. The rename of a directory is never queued. A removal can be queued only
    /// for an empty directory, so the mount must have borrowed the deepest inode too.
    fn deepest_on(&self, root: Ino, path: &[u8]) -> Vec<Ino> {
        let mut deepest = Vec::new();
        let mut at = root;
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

    /// When a delegation last ended without being returned. Zero if no such end is on record.
    pub fn last_abandoned(&self) -> Timestamp {
        self.recorded_losses().map(|loss| loss.time).fold(self.delegations.abandoned, Timestamp::max)
    }

    pub fn recorded_losses(&self) -> impl Iterator<Item = &Loss> {
        self.delegations.losses.iter().map(|(_, loss)| loss)
    }

    pub fn overdue_borrowers(&self) -> impl Iterator<Item = SessionId> {
        self.delegations.active.iter().map(|(session, _)| *session).filter(|session| self.is_overdue(*session))
    }

    /// The recorded losses, and those that threaten overdue borrowers. Oldest first.
    pub(super) fn losses(&self) -> Vec<Loss> {
        let threatened = self.overdue_borrowers().filter_map(|session| self.loss_of(session, LossCause::Silent));
        let mut losses: Vec<Loss> = self.recorded_losses().cloned().chain(threatened).collect();
        losses.sort_by_key(|loss| loss.time);
        losses
    }

    /// The delegations whose borrowers have renewed their sessions within the last `ns` nanoseconds.
    pub fn delegations_heard_within(&self, ns: u64) -> Vec<LogIndex> {
        let since = self.cluster.0.saturating_sub(ns);
        let is_recent = |id| self.sessions.get(id).is_some_and(|session| session.last_seen.0 >= since);
        self.delegations.active.iter().filter(|(id, _)| is_recent(id)).map(|(_, delegation)| delegation.id).collect()
    }

    /// A delegation without inodes is left out.
    pub(super) fn list_delegations(&self) -> Vec<DelegationEntry> {
        let all = self.delegations.active.iter().filter_map(|(session, delegation)| {
            let held: Vec<Ino> = self.delegations.held_by(*session).collect();
            let oldest = *held.first()?;
            let awaited = match delegation.recalled {
                Some(Cause::Inode(ino)) => Some(ino),
                // A client may wait for the delegation as a whole, as for a snapshot. That is shown as the root.
                _ if delegation.is_awaited() => Some(Ino::ROOT),
                _ => None,
            };
            let path = |ino| self.path_of(ino).into();
            Some(DelegationEntry {
                session: *session,
                inodes: held.len() as u32,
                path: path(oldest),
                awaited: awaited.map(path),
            })
        });
        all.collect()
    }
}
