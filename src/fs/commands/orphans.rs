//! Orphans: inodes without a name that a process may still have open.
//!
//! Opening a file writes no log entry, so the cluster does not know which sessions have a file open when its last name
//! is removed. Therefore every session that exists at that time becomes a *holder* of the orphan. A session releases
//! its hold when it reports that it does not have the file open (`KeepAlive`), or when it ends. After the last release,
//! the inode is deleted, with its extents, attributes and locks.
//!
//! Sessions that are opened later are not holders, because they find no name to open. A mount may still know the number
//! of the inode from a lookup in its former session. A program that uses the inode through that mount does not keep it
//! from being deleted, and then gets ESTALE.
//!
//! A file that was created without a name is an orphan from the start, held only by the session that created it.
//!
//! With write-behind, the cluster delegates inodes to a mount, which has then *borrowed* them, and queues its changes
//! to them. A session cannot release its hold on a borrowed orphan, because a queued change may still need the orphan.
//!
//! This file maintains three maps of the state:
//!
//! * `holds` has an item (session, orphan) for each holder of each orphan.
//! * `orphans` has the number of holders of each orphan.
//! * `last_parents` has the directory in which an orphan had its last name. Queries need it, for example to decide
//!   whether a client with a scoped certificate may still read the orphan.

use crate::state::State;
use crate::{Ino, SessionId};

impl State {
    /// At most `limit` orphans with numbers above `after` that this session holds, in order. The session's client
    /// checks which of them it can release. Borrowed orphans are left out, because they cannot be released yet.
    pub fn orphans_of(&self, session: SessionId, after: Ino, limit: usize) -> Vec<Ino> {
        let held = self.holds_from(session, Ino(after.0.saturating_add(1)));
        held.filter(|ino| !self.has_borrowed_inode(session, *ino)).take(limit).collect()
    }

    /// Whether the inode is delegated to this session, for write-behind.
    fn has_borrowed_inode(&self, session: SessionId, ino: Ino) -> bool {
        self.delegations.holds(session, ino)
    }

    /// The orphans that this session holds, in order.
    pub(crate) fn holds_of(&self, session: SessionId) -> impl Iterator<Item = Ino> + '_ {
        self.holds_from(session, Ino(0))
    }

    /// As [`State::holds_of`], but only the orphans whose number is at least `from`.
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

    /// Whether a session may have this inode open, and so must become a holder.
    ///
    /// That is true of all sessions except those of `keelfs lock`, which open only the file that they lock. Such a
    /// session chooses its own lifetime, and may outlive its dead client by an hour. As a holder, it would keep all
    /// files that are deleted meanwhile.
    fn may_have_open(&self, session: SessionId, ino: Ino) -> bool {
        // Only the sessions of `keelfs lock` choose a lifetime, so they are recognized by that.
        let is_lock_session = self.rules().lock_sessions_hold_few_orphans() && self.lifetimes.contains(&session);
        if !is_lock_session {
            return true;
        }
        self.locks.held(ino).chain(self.locks.waiting(ino)).any(|lock| lock.session == session)
    }

    /// Make a new inode without a name an orphan that only this session holds.
    pub(super) fn hold_new_orphan(&mut self, session: SessionId, ino: Ino) {
        self.holds.insert((session, ino), ());
        self.orphans.insert(ino, 1);
    }

    /// Forget all holders of an inode that is about to get a name. Does nothing if the inode is no orphan.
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

    /// Record that the session does not have the orphan open. Deletes the orphan if no other session holds it.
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

    /// Delete the inode and all that belongs to it.
    pub(super) fn delete_inode(&mut self, ino: Ino) {
        let offsets: Vec<_> = self.extents_of(ino).map(|(offset, _)| offset).collect();
        for offset in offsets {
            self.remove_extent(ino, offset);
        }
        // Only a defragmented file, or a copy of one, has an item in `corrections` (see `rewrite.rs`).
        self.corrections.remove(&ino);
        self.remove_xattrs(ino);
        self.locks.forget(ino);
        self.put_quota(ino, None);
        self.remove_inode(ino);
        self.forget_last_parent(ino);
    }

    /// Remove an inode that is no longer an orphan from `last_parents`.
    ///
    /// After `rm -r`, the last parent of an orphan may be deleted too. The map then keeps an item for that directory,
    /// until the last orphan below it goes. The closure tells the map which directories still exist.
    fn forget_last_parent(&mut self, ino: Ino) {
        self.last_parents.remove(ino, |directory| self.inodes.contains(&directory));
    }
}
