//! Orphans: inodes without a name that a process may still have open.
//!
//! Opening a file writes no log entry, so the cluster does not know which sessions have a file open when its last name
//! is removed. Therefore every session that exists at that time counts as a holder, until it reports that it does not
//! have the file open (`KeepAlive`) or ends. The inode is deleted after its last holder has released it, with its
//! extents, attributes and locks.
//!
//! Sessions that are opened later are not holders, because they find no name to open. If such a session opens the inode
//! after an earlier lookup, its descriptor gets ESTALE once the inode is deleted.
//!
//! A file that was created without a name is an orphan from the start, held only by the session that created it.

use crate::state::State;
use crate::{Ino, SessionId};

/// From this format on, the session of a `keelfs lock` holds no orphan except the file that it has locked.
const LOCK_SESSIONS_FORMAT: u32 = 8;

impl State {
    /// At most `limit` orphans with numbers above `after` that this session holds, in order. Orphans that the session
    /// has borrowed are left out, because it cannot release them yet.
    pub fn orphans_of(&self, session: SessionId, after: Ino, limit: usize) -> Vec<Ino> {
        let held = self.holds_from(session, Ino(after.0.saturating_add(1)));
        held.filter(|ino| !self.delegations.holds(session, *ino)).take(limit).collect()
    }

    /// The orphans that this session holds, in order.
    pub(crate) fn holds_of(&self, session: SessionId) -> impl Iterator<Item = Ino> + '_ {
        self.holds_from(session, Ino(0))
    }

    fn holds_from(&self, session: SessionId, from: Ino) -> impl Iterator<Item = Ino> + '_ {
        self.holds.range((session, from)..=(session, Ino(u64::MAX))).map(|((_, ino), ())| *ino)
    }

    /// Make the inode an orphan if the name that was just removed from `parent` was its last one. If no session can
    /// have the inode open, it is deleted at once.
    pub(super) fn orphan_if_unlinked(&mut self, parent: Ino, ino: Ino) {
        if self.inodes.get(&ino).is_none_or(|inode| inode.is_linked()) {
            return;
        }
        self.last_parents.insert(ino, parent);
        let holders: Vec<_> = self.sessions.iter().map(|(id, _)| *id).filter(|id| self.may_use(*id, ino)).collect();
        if holders.is_empty() {
            return self.delete_inode(ino);
        }
        for session in &holders {
            self.holds.insert((*session, ino), ());
        }
        self.orphans.insert(ino, u32::try_from(holders.len()).unwrap_or(u32::MAX));
    }

    /// Whether a session may have this inode open. A session that has chosen its lifetime belongs to one lock, and
    /// opens no other file. It must not hold other orphans, because it may outlive its dead client by an hour.
    fn may_use(&self, session: SessionId, ino: Ino) -> bool {
        self.format < LOCK_SESSIONS_FORMAT
            || !self.lifetimes.contains(&session)
            || self.locks.held(ino).chain(self.locks.waiting(ino)).any(|lock| lock.session == session)
    }

    /// Make a new inode without a name an orphan that only this session holds.
    pub(super) fn hold_new_orphan(&mut self, session: SessionId, ino: Ino) {
        self.holds.insert((session, ino), ());
        self.orphans.insert(ino, 1);
    }

    /// Forget all holders of an orphan, because the orphan is about to get a name.
    pub(super) fn remove_holders(&mut self, ino: Ino) {
        if self.orphans.remove(&ino).is_none() {
            return;
        }
        self.last_parents.remove(ino, |directory| self.inodes.contains(&directory));
        let sessions: Vec<_> = self.sessions.iter().map(|(id, _)| *id).collect();
        for session in sessions {
            self.holds.remove(&(session, ino));
        }
    }

    /// Record that the session does not have the orphan open. Deletes the orphan if no other session holds it.
    pub(super) fn release_hold(&mut self, session: SessionId, ino: Ino) {
        // Queued changes may still use a borrowed inode.
        if self.delegations.holds(session, ino) {
            return;
        }
        let was_holder = self.holds.remove(&(session, ino)).is_some();
        if !was_holder {
            return;
        }

        let holders = self.orphans.get(&ino).copied().unwrap_or(0);
        if holders > 1 {
            self.orphans.insert(ino, holders.saturating_sub(1));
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

    /// Delete the inode and all that belongs to it.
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
        self.last_parents.remove(ino, |directory| self.inodes.contains(&directory));
    }
}
