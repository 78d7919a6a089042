//! Finds the queries that must wait for the queued changes of another mount. Also lists, for operators, which mounts
//! may have such changes, or may have lost them.
//!
//! With write-behind, a mount *borrows* inodes, changes them in memory, and sends the changes later. Its right to do so
//! is a *delegation*. For example, mount A has borrowed a file and has queued a write, and mount B asks for the size of
//! the file. An answer from the state would be stale. So B's node first asks [`State::blockers`], and *recalls* A's
//! delegation: it asks A to send its queue and to return its inodes. The node answers when A has done so.
//!
//! A mount with a delegation is the *holder* of the borrowed inodes. A mount that is silent beyond the lifetime of its
//! session is *overdue*: its session may live on, but only until another client needs its delegation or its locks. If
//! the session ends before the delegation is returned, the queued changes are gone, and the state records a *loss*.

use crate::interface::query_description::Needs;
use crate::state::State;
use crate::{
    Answer, Blocked, Cause, DelegationEntry, Ino, LockHolder, LogIndex, Loss, LossCause, Name, Query, SessionId,
    Timestamp,
};
use keelfs_base::bugs::{self, Bug};

impl State {
    /// The delegations that must end before this query is answered. `asker` is the session of the client that asks; its
    /// own delegation does not count.
    pub fn blockers(&self, query: &Query, asker: SessionId) -> Vec<Blocked> {
        self.blockers_within(Ino::ROOT, query, asker)
    }

    /// The first of the [`State::blockers`].
    pub fn blocks(&self, query: &Query, asker: SessionId) -> Option<Blocked> {
        self.blockers(query, asker).first().copied()
    }

    /// As [`State::blockers`], for a client whose paths begin at the directory `root`.
    pub(super) fn blockers_within(&self, root: Ino, query: &Query, asker: SessionId) -> Vec<Blocked> {
        let mut blockers = self.borrowers_in_the_way(root, query, asker);

        // A test of a lock also waits for an overdue mount that holds a conflicting lock, with or without a delegation.
        // The leader ends that mount's session only when the state records that the lock is needed. A query cannot
        // change the state. So it reports a blocker, whose recall is a log entry. (`pid` plays no part in conflicts.)
        if let Query::TestLock { ino, session, owner, range, mode } = *query {
            blockers.extend(self.overdue_lock_holder(ino, LockHolder { session, owner, range, mode, pid: 0 }));
        }

        // Several needed inodes may belong to one delegation.
        blockers.sort_by_key(|blocked| blocked.delegation);
        blockers.dedup_by_key(|blocked| blocked.delegation);
        blockers
    }

    /// The delegations of other sessions that have an inode which the answer needs, once for each such inode.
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

    /// The inodes whose queued changes the answer must contain.
    fn needed_by(&self, root: Ino, query: &Query) -> Vec<Ino> {
        match query.describe().needs {
            Needs::Nothing => Vec::new(),
            // For the client, `root` has no parent but itself.
            Needs::WithParent(ino) if ino != root => [ino].into_iter().chain(self.parent_of(ino)).collect(),
            Needs::Inode(ino) | Needs::WithParent(ino) => vec![ino],
            // If the name exists, only its inode matters: a mount must have borrowed that inode to queue the removal or
            // replacement of the name. If the name is free, the directory matters: its holder may have queued the
            // creation of the name.
            Needs::Name(parent, name) => vec![self.dentry(parent, name).map_or(parent, |found| found.ino)],
            Needs::Path(path) => self.deepest_on(root, path),
            Needs::Listing(ino) => {
                let mut inodes = vec![ino];
                // The query asks for one page of the directory. A trial answer shows which entries are on that page.
                if let Ok(Answer::Directory { entries, .. }) = self.answer(query) {
                    inodes.extend(entries.iter().map(|entry| entry.attributes.ino));
                }
                inodes
            }
        }
    }

    /// The inodes that the lookup of a path needs: the deepest ones of its walk. For `a/b/../c`, these are `a/b`, where
    /// the walk turns back, and `a/c`, where it ends. If a name is missing, the walk ends at the directory that lacks
    /// the name.
    ///
    /// The directories above these inodes, here `a`, need no recall. The rename of a directory is never queued. A
    /// removal can be queued, but only for an empty directory. So the mount must also have borrowed and removed the
    /// deepest inode, and that inode causes the recall.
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

    /// When a delegation last ended without being returned, and so perhaps with queued changes. Zero if no such end is
    /// on record. Before format 11, the state has no list of losses, but only the time of the latest, in `abandoned`.
    pub fn last_abandoned(&self) -> Timestamp {
        self.recorded_losses().map(|loss| loss.time).fold(self.delegations.abandoned, Timestamp::max)
    }

    pub fn recorded_losses(&self) -> impl Iterator<Item = &Loss> {
        self.delegations.losses.iter().map(|(_, loss)| loss)
    }

    /// The sessions with a delegation that are silent beyond their lifetime.
    pub fn overdue_borrowers(&self) -> impl Iterator<Item = SessionId> {
        self.delegations.active.iter().map(|(session, _)| *session).filter(|session| self.is_overdue(*session))
    }

    /// The recorded losses, and the losses that would be recorded if the sessions of overdue holders ended now. Oldest
    /// first.
    pub(super) fn losses(&self) -> Vec<Loss> {
        let threatened = self.overdue_borrowers().filter_map(|session| self.loss_of(session, LossCause::Silent));
        let mut losses: Vec<Loss> = self.recorded_losses().cloned().chain(threatened).collect();
        losses.sort_by_key(|loss| loss.time);
        losses
    }

    /// The delegations whose holders have renewed their sessions within the last `ns` nanoseconds.
    pub fn delegations_heard_within(&self, ns: u64) -> Vec<LogIndex> {
        let since = self.cluster.0.saturating_sub(ns);
        let is_recent = |id| self.sessions.get(id).is_some_and(|session| session.last_seen.0 >= since);
        self.delegations.active.iter().filter(|(id, _)| is_recent(id)).map(|(_, delegation)| delegation.id).collect()
    }

    /// All delegations, for operators. Each is shown with the path of its oldest inode, which has the lowest number,
    /// and with the path that another client waits for. A delegation without inodes is left out.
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
