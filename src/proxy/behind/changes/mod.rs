//! Decides whether a command can complete in the client's memory, and completes it if so.
//!
//! The shadow can execute a command only if it has all inodes that the command uses. For example, a program unlinks
//! `a/b`, and nothing is borrowed yet. The shadow says that it lacks the directory `a`, and the inode with the name
//! `b`. So the client looks `b` up, asks for a grant of both inodes, and waits for the sender. Then the shadow executes
//! the unlink, and the command is queued. If the [policy](super::policy) is against a grant, the command is synchronous
//! instead.
//!
//! Two invariants keep the cluster's state a prefix of what programs have done:
//!
//! * The shadow executes a command, and the queue gets it, under one lock. So both have the same order.
//! * A command that is not queued is sent only after the cluster has confirmed all earlier changes.

mod look_ahead;
mod planning;
mod queueing;
mod steps;

pub(crate) use steps::{CommandCall, Queueing};

use super::borrower::Borrower;
use super::calls::{PendingAnswer, WriteBehindClient};
use super::loss::FenceCheck;
use super::policy::Reason;
use crate::session::shared::is_about_locks;
use keelfs_fs::{Command, Query, Refusal};
use keelfs_protocol::{Failure, check_body};
use look_ahead::PendingPrefetch;
use std::task::Poll;
use std::time::Instant;
use steps::{LookupResult, NextStep, Preparation};

impl WriteBehindClient {
    /// Execute a command on the shadow and queue it, if possible. `look_up` and `prefetch` run the queries that prepare
    /// a grant. Fails if the caller is fenced, unless the command is about locks.
    pub async fn queue<'a>(
        &self,
        call: CommandCall<'_>,
        look_up: impl Fn(Query) -> PendingAnswer<'a>,
        prefetch: impl Fn(Query) -> PendingPrefetch<'a>,
        deadline: Instant,
    ) -> Result<Queueing, Failure> {
        let command = call.command;
        check_body(command, call.body)?;
        // `Closed` tells watchers that files were closed after changes, and so must not overtake those changes. Only
        // `queue_close` queues it.
        if matches!(command, Command::Closed { .. }) {
            self.wait_all_confirmed(deadline).await?;
            return Ok(Queueing::Synchronous);
        }

        let mut fence_check = if is_about_locks(command) {
            // An unlock that was given up could release the lock that this command takes.
            let session = self.shared.current.session(deadline).await?;
            session.wait_past_given_up(deadline).await.ok_or(Failure::NoMajority)?;
            // A program that has lost changes must still be able to unlock.
            FenceCheck::Exempt
        } else {
            self.check_not_fenced().await?
        };

        // A lock request can wait only in the cluster. So the shadow just tries the lock, and a conflict makes the
        // command synchronous.
        let waits_for_lock = matches!(command, Command::Lock { wait: true, .. });
        let shadow_command = without_waiting(command);
        let shadow_call = CommandCall { command: &shadow_command, ..call };

        let mut preparation = Preparation::default();
        let why_synchronous = loop {
            let next_step = |borrower: &mut Borrower| {
                if fence_check.is_outdated(borrower) {
                    return Poll::Ready(NextStep::RepeatFenceCheck);
                }
                self.try_queue(borrower, shadow_call, &mut preparation)
            };
            match self.wait_for(deadline, next_step).await? {
                NextStep::RepeatFenceCheck => fence_check = self.check_not_fenced().await?,
                NextStep::Done(Err(Refusal::LockConflict)) if waits_for_lock => break Reason::Command,
                NextStep::Done(outcome) => return Ok(Queueing::Queued(outcome?)),
                NextStep::Synchronous(reason) => break reason,
                NextStep::LookAhead(forecast) => {
                    self.look_ahead(forecast, &prefetch).await;
                    preparation.has_looked_ahead = true;
                }
                NextStep::LookUp(at) => {
                    let answer = look_up(Query::Lookup { parent: at.parent, name: at.name.clone() }).await;
                    match LookupResult::new(command, answer)? {
                        LookupResult::Exists(ino) => preparation.found.push((at, Some(ino))),
                        LookupResult::NoSuchName => preparation.found.push((at, None)),
                        LookupResult::PreventsQueueing => break Reason::Command,
                    }
                }
            }
        };

        self.prepare_synchronous(command, why_synchronous, deadline).await?;
        // The earlier changes may have been lost during that wait, instead of confirmed.
        if !is_about_locks(command) && fence_check.is_outdated(&self.borrower.lock()) {
            self.check_not_fenced().await?;
        }
        Ok(Queueing::Synchronous)
    }

    /// Wait until all earlier changes are confirmed, and the command needs no inode that this client has borrowed.
    async fn prepare_synchronous(&self, command: &Command, reason: Reason, deadline: Instant) -> Result<(), Failure> {
        let mut ending_delegation = None;
        {
            let mut borrower = self.borrower.lock();
            borrower.policy.count_synchronous_change(reason, Instant::now());
            *borrower.synchronous.entry(reason).or_default() += 1;
            // The cluster executes a synchronous command on a borrowed inode only after the return. A recall by the
            // cluster would take longer.
            if let Some(delegation) = &mut borrower.delegation
                && delegation.shadow.is_used_by(command)
            {
                delegation.end();
                ending_delegation = Some(delegation.id);
            }
        }

        self.wait_all_confirmed(deadline).await?;
        if ending_delegation.is_some() {
            self.wait_until(deadline, |borrower| borrower.delegation_id() != ending_delegation).await?;
        }
        Ok(())
    }
}

fn without_waiting(command: &Command) -> Command {
    let mut copy = command.clone();
    if let Command::Lock { wait, .. } = &mut copy {
        *wait = false;
    }
    copy
}
