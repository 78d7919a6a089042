//! An *orphan* is an inode without a name that a process may still have open.
//!
//! Opening a file writes no log entry, so the cluster does not know which sessions have a file open when its last name
//! is removed. Therefore every session that exists at that time becomes a *keeper* of the orphan. A session releases
//! the orphan when it reports that it does not have the file open (`KeepAlive`), or when it ends. After the last
//! release, the inode is deleted. A borrowed orphan cannot be released, because a queued change may still need it.
//!
//! Sessions that are opened later are not keepers, because they find no name to open. A mount may still know the number
//! of the inode from its former session. A program that uses the inode through that mount does not keep it from being
//! deleted, and then gets ESTALE.
//!
//! A file that was created without a name is an orphan from the start, and its creator is its only keeper.

use crate::state::State;
use crate::{Ino, SessionId};

impl State {
    /// At most `limit` orphans above `after` that this session keeps and could release, in order.
    pub fn orphans_of(&self, session: SessionId, after: Ino, limit: usize) -> Vec<Ino> {
        let held = self.holds_from(session, Ino(after.0.saturating_add(1)));
        held.filter(|ino| !self.has_borrowed_inode(session, *ino)).take(limit).collect()
    }

    fn has_borrowed_inode(&self, session: SessionId, ino: Ino) -> bool {
        self.delegations.holds(session, ino)
    }

    /// The orphans that this session keeps, in order.
    pub(crate) fn holds_of(&self, session: SessionId) -> impl Iterator<Item = Ino> + '_ {
        self.holds_from(session, Ino(0))
    }

    fn holds_from(&self, session: SessionId, from: Ino) -> impl Iterator<Item = Ino> + '_ {
        self.holds.range((session, from)..=(session, Ino(u64::MAX))).map(|((_, ino), ())| *ino)
    }

    /// Make the inode an orphan if the name that was just removed from `parent` was its last one. Without keepers, it
    /// is deleted at once.
    pub(super) fn orphan_if_unlinked(&mut self, parent: Ino, ino: Ino) {
        if self.inodes.get(&ino).is_none_or(|inode| inode.is_linked()) {
            return;
        }
        self.last_parents.insert(ino, parent);
        let keepers: Vec<_> =
            self.sessions.iter().map(|(id, _)| *id).filter(|id| self.may_have_open(*id, ino)).collect();
        if keepers.is_empty() {
            return self.delete_inode(ino);
        }
        for session in &keepers {
            self.holds.insert((*session, ino), ());
        }
        self.orphans.insert(ino, u32::try_from(keepers.len()).unwrap_or(u32::MAX));
    }

    /// Whether a session must become a keeper. A session of `keelfs lock` opens only the file that it locks. It may
    /// outlive its dead client by an hour, and would otherwise keep all files that are deleted meanwhile.
    fn may_have_open(&self, session: SessionId, ino: Ino) -> bool {
        // Only the sessions of `keelfs lock` choose a lifetime.
        let is_lock_session = self.rules().lock_sessions_hold_few_orphans() && self.lifetimes.contains(&session);
        if !is_lock_session {
            return true;
        }
        self.locks.held(ino).chain(self.locks.waiting(ino)).any(|lock| lock.session == session)
    }

    pub(super) fn hold_new_orphan(&mut self, session: SessionId, ino: Ino) {
        self.holds.insert((session, ino), ());
        self.orphans.insert(ino, 1);
    }

    /// For an inode that is about to get a name. Does nothing if the inode is no orphan.
    pub(super) fn remove_keepers(&mut self, ino: Ino) {
        let was_orphan = self.orphans.remove(&ino).is_some();
        if !was_orphan {
            return;
        }
        self.forget_last_parent(ino);
        let sessions: Vec<_> = self.sessions.iter().map(|(id, _)| *id).collect();
        for session in sessions {
            self.holds.remove(&(session, ino));
        }
    }

    /// Deletes the orphan if it has no other keeper.
    pub(super) fn release_hold(&mut self, session: SessionId, ino: Ino) {
        if self.has_borrowed_inode(session, ino) {
            return;
        }
        let was_keeper = self.holds.remove(&(session, ino)).is_some();
        if !was_keeper {
            return;
        }

        let keepers = self.orphans.get(&ino).copied().unwrap_or(0);
        if keepers > 1 {
            self.orphans.insert(ino, keepers.saturating_sub(1));
        } else {
            self.orphans.remove(&ino);
            self.delete_inode(ino);
        }
    }

    pub(super) fn release_all_holds(&mut self, session: SessionId) {
        let held: Vec<_> = self.holds_of(session).collect();
        for ino in held {
            self.release_hold(session, ino);
        }
    }

    pub(super) fn delete_inode(&mut self, ino: Ino) {
        let offsets: Vec<_> = self.extents_of(ino).map(|(offset, _)| offset).collect();
        for offset in offsets {
            self.remove_extent(ino, offset);
        }
        self.corrections.remove(&ino);
        self.remove_xattrs(ino);
        self.locks.forget(ino);
        self.put_quota(ino, None);
        self.remove_inode(ino);
        self.forget_last_parent(ino);
    }

    fn forget_last_parent(&mut self, ino: Ino) {
        self.last_parents.remove(ino, |directory| self.inodes.contains(&directory));
    }
}
