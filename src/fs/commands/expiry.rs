//! Removes a file at its deadline, or, if the file is *ephemeral*, when the client's session that owns it ends.
//!
//! `SetExpiry` stores a deadline in the inode. A deadline is a *cluster time*: a value of the monotonic clock with
//! which leaders stamp each log entry. When the deadline has passed, the leader proposes `Expire` (`node/expiry`), and
//! [`State::expire`] checks again. For example, the leader proposes the expiry of a file whose deadline was 130 s, but
//! a renewal enters the log first. `Expire` then finds another deadline, and does nothing.
//!
//! Invariants:
//!
//! * A file expires at a log entry, not at an instant, because all replicas must agree when it last existed. Only the
//!   cluster time in that entry decides, and no clock. So a file outlives its deadline until that entry is committed.
//! * The deadline belongs to the inode, and removes [all its names](super::new_names). A file that is open becomes an
//!   *orphan*: an inode without a name.
//! * A directory does not expire until it is empty.
//! * A *temporary file* loses only its names in folders, and only when it is unlocked. Such a file has its deadline
//!   from a [folder for temporary files](super::temporary).
//!
//! Users may also set and read a deadline as a date (`user.keelfs.expires`). The leader's wall clock converts between
//! dates and cluster times.

use crate::state::expiry_setting::ExpirySetting;
use crate::state::{Entry, State};
use crate::{ClusterTime, ExpiryChange, Ino, Outcome, Refusal, Reply, SessionId, Timestamp};
use itertools::Itertools;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::EPHEMERAL_NAMES_AT_ONCE_MAX;

const NANOS_PER_SECOND: i128 = 1_000_000_000;

impl State {
    /// Refused for an inode without a name: the renewal of a file that has just expired must not succeed.
    pub(super) fn set_expiry(&mut self, entry: &Entry, ino: Ino, expiry: ExpiryChange) -> Outcome {
        self.linked_inode(ino)?;
        self.set_nameless_expiry(entry, ino, expiry)
    }

    pub(super) fn set_nameless_expiry(&mut self, entry: &Entry, ino: Ino, expiry: ExpiryChange) -> Outcome {
        self.inode(ino)?;
        if ino == Ino::ROOT {
            return Err(Refusal::NotPermitted);
        }
        self.check_expiry_change(ino, expiry)?;
        self.change_deadline(entry, ino, expiry);
        self.update_metadata(entry, ino, |_| {});
        Ok(Reply::Done)
    }

    /// The caller updates the ctime and the index of the inode's last change.
    pub(super) fn change_deadline(&mut self, entry: &Entry, ino: Ino, expiry: ExpiryChange) {
        let deadline = match expiry {
            ExpiryChange::Keep => return,
            ExpiryChange::After { ns } => ExpirySetting::Plain(entry.deadline_after(ns)),
            ExpiryChange::At { unix_seconds } => ExpirySetting::Plain(deadline_at(entry, unix_seconds)),
            ExpiryChange::InsideAt { unix_seconds } if self.may_have_folder_deadline(ino) => {
                ExpirySetting::Inside(deadline_at(entry, unix_seconds))
            }
            ExpiryChange::Clear | ExpiryChange::InsideAt { .. } => ExpirySetting::Unset,
        };
        self.put_deadline(ino, deadline);
    }

    /// As `change_deadline`, for a new file: `Clear` keeps the deadline that it inherited from its directory.
    pub(super) fn set_first_deadline(&mut self, entry: &Entry, ino: Ino, expiry: ExpiryChange) {
        if expiry != ExpiryChange::Clear {
            self.change_deadline(entry, ino, expiry);
        }
    }

    /// An inode without a name cannot become ephemeral: the call must not succeed for a file that has just been
    /// removed.
    pub(super) fn set_ephemeral(&mut self, entry: &Entry, ino: Ino, ephemeral: bool) -> Outcome {
        self.inode(ino)?;
        if ino == Ino::ROOT {
            return Err(Refusal::NotPermitted);
        }
        if ephemeral {
            self.linked_inode(ino)?;
            self.check_may_expire(ino)?;
        }
        self.update_metadata(entry, ino, |inode| {
            inode.rare.update(|rare| rare.ephemeral = ephemeral.then_some(entry.session))
        });
        Ok(Reply::Done)
    }

    /// Remove an inode whose deadline has passed, as proposed by the leader. Does nothing if the deadline was changed
    /// or has not passed, if the inode is a directory with entries, or if it waits for an unlock.
    pub(crate) fn expire(&mut self, entry: &Entry, ino: Ino, deadline: ClusterTime) -> Outcome {
        let Some(inode) = self.inodes.get(&ino) else { return Ok(Reply::Done) };
        let is_due = inode.effective_deadline() == Some(deadline) && deadline <= entry.now;
        // A deliberate bug, which the simulation must find: a file expires although its deadline was renewed.
        let skips_check = bugs::is_enabled(Bug::ExpiryWithoutRecheck);
        if !(is_due || skips_check) || self.waits_for_unlock(ino) {
            return Ok(Reply::Done);
        }

        let setting = inode.rare.get().deadline;
        if self.rules().expires_names() && inode.expires_inside() {
            let in_folders = self.names_in_folders(ino).map(|(name, _)| name).collect_vec();
            self.remove_names(entry, ino, &in_folders);
        } else {
            self.remove_all_names(entry, ino);
        }
        // The removal has cleared the folder deadline, by which `check_lockable` recognizes an expired file.
        if self.linked_inode(ino).is_err() {
            self.put_deadline(ino, setting);
        }
        Ok(Reply::Done)
    }

    /// Remove the ephemeral inodes of a session that has ended. Two kinds of inodes get a deadline that has passed
    /// instead, and are removed later, by one log entry each:
    ///
    /// * A directory that still has entries.
    /// * All remaining inodes, once [`EPHEMERAL_NAMES_AT_ONCE_MAX`] names are exceeded. Each new orphan needs a record
    ///   for every keeper, and no entry may block the replicas for long.
    pub(super) fn end_ephemerals(&mut self, entry: &Entry, session: SessionId) {
        // A directory can be removed only after its entries. So files come first, and newer inodes before older ones,
        // because the entries of a directory are mostly newer than the directory.
        let mut inodes: Vec<_> = self.derived.ephemerals_of(session).collect();
        inodes.sort_by_key(|ino| (self.is_directory(*ino), std::cmp::Reverse(*ino)));

        let mut names = 0_u32;
        for ino in inodes {
            // Even an inode that stays for now stops being ephemeral: no inode may refer to a session that has ended.
            self.update_inode(ino, |inode| inode.rare.update(|rare| rare.ephemeral = None));
            let Some(inode) = self.inodes.get(&ino) else { continue };
            names = names.saturating_add(inode.nlink);
            if inode.entries() == 0 && names <= EPHEMERAL_NAMES_AT_ONCE_MAX {
                self.remove_all_names(entry, ino);
            } else {
                let passed = ExpirySetting::Plain(entry.now);
                self.update_metadata(entry, ino, |inode| inode.rare.update(|rare| rare.deadline = passed));
            }
        }
    }

    pub(super) fn is_directory(&self, ino: Ino) -> bool {
        self.inodes.get(&ino).is_some_and(|inode| inode.is_directory())
    }

    /// The wall time of a deadline, in nanoseconds, by the wall clock of the leader that proposed the last entry.
    pub(crate) fn wall_time_of(&self, deadline: ClusterTime) -> i128 {
        let left = i128::from(deadline.0).saturating_sub(i128::from(self.cluster.0));
        nanos_of(self.clock).saturating_add(left)
    }
}

/// The cluster time of a date. A date in the past becomes the time of the entry.
///
/// Decision: this uses `entry.clock`, and not the adjusted `entry.wall`, which may stay ahead after a leader whose wall
/// clock was ahead. With `wall`, a file could expire early.
fn deadline_at(entry: &Entry, unix_seconds: i64) -> ClusterTime {
    let at = i128::from(unix_seconds).saturating_mul(NANOS_PER_SECOND);
    let left = at.saturating_sub(nanos_of(entry.clock)).max(0);
    entry.deadline_after(u64::try_from(left).unwrap_or(u64::MAX))
}

fn nanos_of(time: Timestamp) -> i128 {
    i128::from(time.seconds).saturating_mul(NANOS_PER_SECOND).saturating_add(i128::from(time.nanos))
}
