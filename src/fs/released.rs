//! Method names of earlier releases, kept so that programs that use the library still compile. New code should avoid
//! them, and call the method to which each of them forwards.

use crate::fragmentation::RewritePolicy;
use crate::{
    ClusterTime, DelegationStatus, Ino, LogIndex, NodeStart, RejectionReason, Rewrite, SessionId, SnapshotCommand,
    State,
};

#[doc(hidden)]
impl State {
    pub fn allows_rest(&self) -> bool {
        self.allows_idling()
    }

    pub fn may_rest(&self, session: SessionId) -> bool {
        self.may_idle(session)
    }

    pub fn resting_sessions(&self) -> impl Iterator<Item = (SessionId, ClusterTime)> {
        self.sessions_that_may_idle()
    }

    pub fn fit(&self, node: u64, start: &NodeStart) -> Result<(), RejectionReason> {
        self.check_start(node, start)
    }

    pub fn judge(&self, command: &mut SnapshotCommand, are_disks_full: bool) {
        self.fill_verdict(command, are_disks_full)
    }

    pub fn receipt(&self, session: SessionId, asked: &[Ino]) -> DelegationStatus {
        self.delegation_status(session, asked)
    }
}

#[doc(hidden)]
impl RewritePolicy<'_> {
    pub fn relief(&self, last: LogIndex, budget: u64) -> Vec<Rewrite> {
        self.rewrites_for_full_disks(last, budget)
    }
}
