//! Chooses the next step for a command under [write-behind](super): queue it, prepare for that, or send it directly.
//!
//! With write-behind, the cluster *delegates* inodes to this client. A command runs on the client's copies of these
//! inodes, the *shadow*, and is queued. A task, the *sender*, sends the queue later. For example, a program calls
//! `unlink("a/b")`:
//!
//! * If the shadow has both `a` and `b`, the command runs there and is queued.
//! * Otherwise the client needs a *grant*, a log entry that delegates the missing inodes. The client looks up the inode
//!   of `b`, and predicts which inodes later commands will need. Then the sender asks for the grant.
//! * If the *policy* decides that a grant is not worthwhile, the command is *synchronous*: its caller sends it, and
//!   waits for the cluster. So is a command that cannot be queued at all (`Reason::Command`).
//!
//! All choices are made under the lock of the [`Borrower`], which has the shadow, the queue and the policy.

use super::steps::{CommandCall, NextStep, Preparation};
use crate::behind::borrower::Borrower;
use crate::behind::calls::WriteBehindClient;
use crate::behind::policy::{Decision, Reason};
use crate::client::caller;
use keelfs_fs::{Ino, Location, Plan};
use std::task::Poll;
use std::time::Instant;

impl WriteBehindClient {
    /// Queue a command if the shadow can execute it, and otherwise say what it needs. `Pending` until the sender has
    /// brought a grant, made space in the queue, or returned a delegation that is no longer usable.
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

        // Without a delegation, an empty shadow tells what the command needs.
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

        // If the kernel caches pages of a file, as of a mapped one, the mount needs the file's version to tell which
        // pages are current. A queued change has no version yet. So changes of such a file's content are synchronous.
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
                // An earlier lookup only says what a grant should ask for. Forget it once that grant has come.
                preparation.forget_granted(|ino| shadow.holds(ino));
                prepare_grant(borrower, inodes, names, preparation)
            }
        }
    }
}

/// The next step for a command whose shadow lacks these `inodes`, and does not know which inodes have these `names`.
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

    // Have the sender ask for a grant. If `inodes` is empty, the shadow lacks only numbers for new inodes, which each
    // grant supplies.
    borrower.next_grant.get_or_insert_default().extend(inodes);
    Poll::Pending
}

/// Count a queued change of these inodes. That serves only to predict which grants will save time.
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
