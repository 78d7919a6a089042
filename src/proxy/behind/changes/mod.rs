//! How a command is queued, or else prepared to be sent synchronously.
//!
//! With write-behind, a client *borrows* inodes: a log entry, the *grant*, delegates them to the client. The client
//! executes commands on the *shadow*, a state with copies of these inodes, and queues the commands. A task, the
//! *sender*, sends the queue, asks for grants, and finally *returns* the inodes. A command that is not queued is
//! *synchronous*: its caller sends it, and waits for the cluster. [`Holder`] has the shadow and the queue.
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
//!
//! This file has the loop that takes a command through its `steps`. `planning` chooses each step, `queueing` executes
//! and queues the command, and `look_ahead` finds further inodes for its grant.

mod look_ahead;
mod planning;
mod queueing;
mod steps;

pub(crate) use steps::CommandCall;

use super::calls::{PendingAnswer, WriteBehindClient};
use super::holder::Holder;
use super::policy::Reason;
use crate::session::shared::is_about_locks;
use keelfs_fs::{Command, Query, Refusal, Reply};
use keelfs_protocol::{Failure, check_body};
use look_ahead::PendingPrefetch;
use std::time::Instant;
use steps::{NextStep, Preparation};

impl WriteBehindClient {
    /// Execute a command on the shadow and queue it, if possible. `None`: the caller must send the command itself, and
    /// all earlier changes are durable.
    ///
    /// `look_up` and `prefetch` run the queries that prepare a grant.
    pub async fn queue<'a>(
        &self,
        call: CommandCall<'_>,
        look_up: impl Fn(Query) -> PendingAnswer<'a>,
        prefetch: impl Fn(Query) -> PendingPrefetch<'a>,
        deadline: Instant,
    ) -> Result<Option<Reply>, Failure> {
        let command = call.command;
        check_body(command, call.body)?;
        if matches!(command, Command::Closed { .. }) {
            // `Closed` tells watchers that files were closed after changes, and so must not overtake those changes.
            // `queue_close` ensures that by queueing the command behind them. A `Closed` that comes here instead is
            // synchronous, and waits until they are confirmed.
            self.wait_all_confirmed(deadline).await?;
            return Ok(None);
        }
        // Lock commands must take effect in order. But a caller may *give up* a command, by no longer waiting for it:
        //
        // 1. An unlock with the sequence number 12 times out, but is still on its way.
        // 2. This command takes the lock again.
        // 3. The unlock arrives, and releases the new lock.
        //
        // Each request names the session's lowest number that still awaits a reply, and the cluster refuses commands
        // below that number. So wait until that number is above all commands that were given up.
        if is_about_locks(command) {
            let session = self.shared.current.session(deadline).await?;
            session.wait_past_given_up(deadline).await.ok_or(Failure::NoMajority)?;
        }

        // A lock request can wait only in the cluster. So the shadow just tries the lock, and a conflict makes the
        // command synchronous.
        let would_wait = matches!(command, Command::Lock { wait: true, .. });
        let shadow_command = without_waiting(command);
        let shadow_call = CommandCall { command: &shadow_command, ..call };

        // If a session ends before its queue is sent, the queued changes are *lost*. A program that has lost changes
        // must make no further ones, so `check_caller` fails for it. Lock commands are exempt, because the program must
        // still be able to unlock. `lost_at_check` is the client's count of lost changes at the last check, and is
        // unused for lock commands. If the count rises, the check is repeated.
        let must_check_caller = !is_about_locks(command);
        let mut lost_at_check = if must_check_caller { self.check_caller().await? } else { 0 };

        let mut preparation = Preparation::default();
        let reason = loop {
            let next_step = |holder: &mut Holder| {
                if must_check_caller && holder.lost_changes != lost_at_check {
                    return Some(NextStep::CheckCaller);
                }
                self.try_queue(holder, shadow_call, &mut preparation)
            };
            match self.wait_for(deadline, next_step).await? {
                NextStep::CheckCaller => lost_at_check = self.check_caller().await?,
                // The lock is taken, and the caller wants to wait for it. So the original command goes to the cluster.
                NextStep::Done(Err(Refusal::LockConflict)) if would_wait => break Reason::Command,
                NextStep::Done(outcome) => return Ok(Some(outcome?)),
                NextStep::Synchronous(reason) => break reason,
                NextStep::LookAhead(forecast) => {
                    self.look_ahead(forecast, &prefetch).await;
                    preparation.has_looked_ahead = true;
                }
                NextStep::LookUp(at) => {
                    let answer = look_up(Query::Lookup { parent: at.parent, name: at.name.clone() }).await;
                    let may_be_queued = preparation.add_lookup(command, at, answer)?;
                    if !may_be_queued {
                        break Reason::Command;
                    }
                }
            }
        };

        self.prepare_synchronous(command, reason, deadline).await?;
        // `prepare_synchronous` also returns if the earlier changes were lost instead of confirmed. That loss may
        // affect the calling program.
        if must_check_caller && self.holder.lock().lost_changes != lost_at_check {
            self.check_caller().await?;
        }
        Ok(None)
    }

    /// Wait until a command may be sent synchronously: all earlier changes are confirmed, and the command needs no
    /// inode that this client has borrowed.
    async fn prepare_synchronous(&self, command: &Command, reason: Reason, deadline: Instant) -> Result<(), Failure> {
        let mut ending_delegation = None;
        {
            let mut holder = self.holder.lock();
            holder.policy.note_change(Some(reason), Instant::now());
            *holder.synchronous.entry(reason).or_default() += 1;
            // The cluster executes a synchronous command on a borrowed inode only after the inode was returned. So end
            // the delegation now. Otherwise the cluster would have to ask for the return, which takes longer.
            if let Some(delegation) = &mut holder.delegation
                && delegation.shadow.is_used_by(command)
            {
                delegation.end();
                ending_delegation = Some(delegation.id);
            }
        }

        self.wait_all_confirmed(deadline).await?;
        if ending_delegation.is_some() {
            self.wait_until(deadline, |holder| holder.delegation_id() != ending_delegation).await?;
        }
        Ok(())
    }
}

/// A copy of this command that fails instead of waiting for a lock.
fn without_waiting(command: &Command) -> Command {
    let mut copy = command.clone();
    if let Command::Lock { wait, .. } = &mut copy {
        *wait = false;
    }
    copy
}
