//! Chooses the next step for a command: queue it, prepare a grant, or send it synchronously. All choices are made under
//! the lock of the [`Borrower`].

use super::steps::{CommandCall, NextStep, Preparation};
use crate::behind::borrower::Borrower;
use crate::behind::calls::WriteBehindClient;
use crate::behind::policy::{Decision, Reason};
use crate::client::caller;
use keelfs_fs::{Ino, Location, Plan};
use std::task::Poll;
use std::time::Instant;

impl WriteBehindClient {
    /// `Pending` until the sender has brought a grant, made space in the queue, or returned a delegation that is no
    /// longer usable.
    pub(super) fn try_queue(
        &self,
        borrower: &mut Borrower,
        call: CommandCall,
        preparation: &mut Preparation,
    ) -> Poll<NextStep> {
        let command = call.command;
        // The command of a killed program must not be queued. The synchronous path fails it without sending it.
        if borrower.is_closing || caller::is_gone() {
            return synchronous(Reason::Command);
        }

        let mut shadow = &self.empty_shadow;
        if let Some(delegation) = &borrower.delegation {
            let accepts_changes = delegation.is_usable() && borrower.queue.has_space();
            if !accepts_changes {
                return Poll::Pending;
            }
            shadow = &delegation.shadow;
            // The queue is sent only in the session of the delegation.
            let demands_other_session = call.within.is_some_and(|session| session != shadow.session());
            if demands_other_session {
                return synchronous(Reason::Command);
            }
        }

        let needs_version = |ino| (self.options.needs_versions)(ino);
        match shadow.plan(command) {
            Plan::Never => synchronous(Reason::Command),
            _ if command.changed_content().is_some_and(needs_version) => synchronous(Reason::Mapped),
            Plan::Ready { file: versioned_file } => {
                let used = shadow.uses(command);
                update_predictions(borrower, used);
                let outcome = self.execute(borrower, call, versioned_file);
                outcome.map_or(Poll::Pending, |outcome| Poll::Ready(NextStep::Done(outcome)))
            }
            Plan::Lacks { inodes, names } => {
                preparation.forget_granted(|ino| shadow.holds(ino));
                prepare_grant(borrower, inodes, names, preparation)
            }
        }
    }
}

/// The shadow lacks these `inodes`, and does not know which inodes have these `names`.
fn prepare_grant(
    borrower: &mut Borrower,
    mut inodes: Vec<Ino>,
    names: Vec<Location>,
    preparation: &Preparation,
) -> Poll<NextStep> {
    inodes.extend(preparation.found.iter().filter_map(|(_, ino)| *ino));

    // Ask the policy first, so that no lookup is made for a grant that the policy would reject.
    if !inodes.is_empty()
        && let Decision::StaySynchronous(reason) = borrower.policy.decide_grant(&inodes, Instant::now())
    {
        return synchronous(reason);
    }
    let was_looked_up = |name: &Location| preparation.found.iter().any(|(at, _)| at == name);
    if let Some(unknown) = names.into_iter().find(|name| !was_looked_up(name)) {
        return Poll::Ready(NextStep::LookUp(unknown));
    }
    if !preparation.has_looked_ahead
        && let Some(forecast) = borrower.walk.forecast(&inodes)
    {
        return Poll::Ready(NextStep::LookAhead(forecast));
    }

    borrower.next_grant.get_or_insert_default().extend(inodes);
    Poll::Pending
}

fn update_predictions(borrower: &mut Borrower, used: Vec<Ino>) {
    let now = Instant::now();
    borrower.policy.count_queued_change(now);
    for ino in used {
        borrower.walk.mark_changed(ino, now);
        borrower.policy.bursts.add_used_inode(ino, now);
    }
}

/// The [`Reason`] serves only the statistics and the policy.
fn synchronous(reason: Reason) -> Poll<NextStep> {
    Poll::Ready(NextStep::Synchronous(reason))
}
