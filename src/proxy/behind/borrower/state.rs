//! The [`Borrower`]: all that one client knows about its write-behind.

use super::delegation::Delegation;
use crate::behind::policy::{Policy, Reason};
use crate::behind::queue::Queue;
use crate::behind::walk::Walk;
use keelfs_fs::{Ino, LogIndex, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// This outlasts each single delegation.
#[derive(Default)]
pub struct Borrower {
    pub delegation: Option<Delegation>,
    pub queue: Queue,
    pub policy: Policy,
    pub walk: Walk,
    /// The inodes that `walk` predicts. The next grant asks for them too.
    pub predicted: Vec<Ino>,
    /// The inodes of the grant that commands wait for and that is not queued yet. There may be none, because each grant
    /// also supplies the numbers for new inodes.
    pub next_grant: Option<BTreeSet<Ino>>,
    /// The grant that is queued or in flight, with the inodes that it has taken from `next_grant`.
    pub(super) unconfirmed_grant: Option<Vec<Ino>>,
    /// The latest time that a program has seen in the attributes of a file.
    pub(super) latest_seen_time: Timestamp,
    /// The proxy is being closed, so no more commands are queued.
    pub is_closing: bool,
    /// A total, so that a caller detects a new loss by comparing it before and after a wait.
    pub lost_changes: usize,
    pub recalls: u64,
    /// How many changes were not queued, for each reason.
    pub synchronous: BTreeMap<Reason, u64>,
}

impl Borrower {
    /// Whether the sender has nothing to do.
    pub fn is_idle(&self) -> bool {
        let has_work = self.delegation.is_some() || self.next_grant.is_some() || self.queue.has_unsent();
        !has_work
    }

    /// Whether this inode is delegated to the client, even if the delegation is no longer usable.
    pub fn holds(&self, ino: Ino) -> bool {
        self.delegation.as_ref().is_some_and(|delegation| delegation.shadow.holds(ino))
    }

    pub(crate) fn delegation_id(&self) -> Option<LogIndex> {
        self.delegation.as_ref().map(|delegation| delegation.id)
    }

    pub(crate) fn usable_for(&self, ino: Ino) -> Option<LogIndex> {
        let delegation = self.delegation.as_ref()?;
        if delegation.shadow.holds(ino) && delegation.is_usable() { Some(delegation.id) } else { None }
    }
}
