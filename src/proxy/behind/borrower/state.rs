//! The [`Borrower`]: all that one client knows about its write-behind.
//!
//! With write-behind, a change returns before the cluster has it. That is possible only for inodes that the cluster has
//! *delegated* to the client, by a log entry called the *grant*. The client changes its own copies of these inodes, the
//! *shadow*, and puts the changes into a queue.
//!
//! A task, the *sender*, sends that queue to the cluster, and asks for the grants. Another client that needs a
//! delegated inode *recalls* the delegation. The [parent](super) shows how a delegation begins and ends.

use super::delegation::Delegation;
use crate::behind::policy::{Policy, Reason};
use crate::behind::queue::Queue;
use crate::behind::walk::Walk;
use keelfs_fs::{Ino, LogIndex, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The state of write-behind in one client. It outlasts each single delegation.
#[derive(Default)]
pub struct Borrower {
    pub delegation: Option<Delegation>,
    pub queue: Queue,
    /// Decides when to ask for a grant, and which inodes to avoid because other clients use them.
    pub policy: Policy,
    /// Follows a program that goes through a whole tree, such as `rm -r`.
    pub walk: Walk,
    /// The inodes that the program which `walk` follows will probably reach next. The next grant asks for them too.
    pub predicted: Vec<Ino>,
    /// The grant that commands wait for and that is not queued yet, with the inodes that they need. It may have no
    /// inodes, because each grant also supplies the numbers for new inodes.
    pub next_grant: Option<BTreeSet<Ino>>,
    /// The grant that is queued or in flight, with the inodes that it has taken from `next_grant`.
    pub(super) unconfirmed_grant: Option<Vec<Ino>>,
    /// The latest time that a program has seen in the attributes of a file. The client chooses the file times of its
    /// queued changes itself, and must choose later ones, because programs such as `make` compare the times of files.
    pub(super) latest_seen_time: Timestamp,
    /// The proxy is being closed, so no more commands are queued.
    pub is_closing: bool,
    /// How many queued changes were lost so far, for example because the session ended before the cluster had them. A
    /// caller detects a new loss by comparing this count before and after a wait.
    pub lost_changes: usize,
    /// How many delegations were recalled so far.
    pub recalls: u64,
    /// How many changes were sent directly instead of being queued, for each reason.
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

    /// The id of the delegation, if it holds this inode and is usable.
    pub(crate) fn usable_for(&self, ino: Ino) -> Option<LogIndex> {
        let delegation = self.delegation.as_ref()?;
        if delegation.shadow.holds(ino) && delegation.is_usable() { Some(delegation.id) } else { None }
    }
}
