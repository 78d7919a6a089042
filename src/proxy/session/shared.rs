//! How a command is sent so that it is executed at most once, and the parts that the clones of a proxy share.
//!
//! A refusal of the last try usually proves that nothing was changed. But if an earlier try got no response, that try
//! may have been executed: the result is then uncertain, and some refusals prove nothing ([`ProxyParts::interpret`]).
//!
//! Invariants:
//!
//! * A command is repeated in a new session only if the former session has certainly not executed it.
//! * A command is completed only if it was executed, or certainly will not be.
//!
//! A command that is not completed may still be executed late. So the cache ends its lease, and the session gives up
//! the sequence number.

use super::Session;
use super::current::CurrentSession;
use super::opens::OpenInodes;
use crate::client::ClusterClient;
use crate::client::cache::Cache;
use crate::client::pace::{Pace, Place};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::uptime::since_boot;
use keelfs_fs::{Command, Credentials, IfLate, Ino, Query, Refusal, Reply, SessionId};
use keelfs_protocol::links::ConnectionKind;
use keelfs_protocol::{Executed, Failure, Freshness, check_body};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::sync::Notify;

/// The bytes that each command in flight counts for, in addition to its body.
const COMMAND_BYTES: usize = 256;

enum InSession {
    Executed(Reply),
    /// The session had ended, and has not executed the command.
    SessionEnded,
}

pub(crate) struct ProxyParts {
    pub(crate) client: ClusterClient,
    pub(crate) current: CurrentSession,
    pub(crate) opens: Mutex<OpenInodes>,
    pub(crate) cache: OnceLock<Arc<Cache>>,
    /// Notified when the cluster has asked about orphans.
    pub(crate) orphans_asked: Notify,
    pub(crate) open_files: OnceLock<Box<dyn Fn() -> Vec<Ino> + Send + Sync>>,
    /// A command returns only when the node in use has applied it.
    pub(crate) peeks_own_changes: AtomicBool,
    /// The session was used since its last `KeepAlive` was sent, and so may hold something new, such as a lock.
    pub(crate) is_active: AtomicBool,
    pub(crate) has_met_full_disks: AtomicBool,
    /// Commands with little data have a pace of their own, so that they do not wait for those with much data.
    small_pace: Pace,
    bulk_pace: Pace,
}

impl ProxyParts {
    pub(crate) fn new(client: ClusterClient, label: &str) -> ProxyParts {
        ProxyParts {
            current: CurrentSession::new(client.clone(), label),
            client,
            opens: Mutex::default(),
            cache: OnceLock::new(),
            orphans_asked: Notify::new(),
            open_files: OnceLock::new(),
            peeks_own_changes: AtomicBool::new(false),
            is_active: AtomicBool::new(true),
            has_met_full_disks: AtomicBool::new(false),
            small_pace: Pace::default(),
            bulk_pace: Pace::default(),
        }
    }

    /// `within` is the only session that may execute the command; `None`: any.
    #[inline(never)]
    pub(crate) fn submit(
        &self,
        within: Option<SessionId>,
        credentials: Credentials,
        command: Command,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Reply, Failure>> {
        Box::pin(async move {
            check_body(&command, &body)?;
            let in_session = || self.submit_in_session(within, credentials, &command, &body, deadline);
            if let InSession::Executed(reply) = in_session().await? {
                return Ok(reply);
            }
            // Try once more, in a new session.
            match in_session().await? {
                InSession::Executed(reply) => Ok(reply),
                // `NoMajority` tells the caller that nothing was changed.
                InSession::SessionEnded => Err(Failure::NoMajority),
            }
        })
    }

    /// Wait until this body may be sent, and return the command's new deadline.
    async fn admit(&self, body: &Bytes, deadline: Instant) -> Result<(Option<Place<'_>>, Instant), Failure> {
        if body.is_empty() {
            return Ok((None, deadline));
        }
        let pace = if ConnectionKind::of(body) == ConnectionKind::Small { &self.small_pace } else { &self.bulk_pace };
        let (place, deadline) = pace.admit(body.len() + COMMAND_BYTES, deadline).await.ok_or(Failure::Backlog)?;
        Ok((Some(place), deadline))
    }

    async fn submit_in_session(
        &self,
        within: Option<SessionId>,
        credentials: Credentials,
        command: &Command,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<InSession, Failure> {
        // This wait comes before the command has a sequence number, which would hold back the commands after it.
        let (place, deadline) = self.admit(body, deadline).await?;
        let session = self.current.session(deadline).await?;
        if within.is_some_and(|only| only != session.id) {
            return Err(Refusal::SessionEnded.into());
        }
        // An unlock that was given up could release the lock that this command acquires.
        if is_about_locks(command) {
            session.wait_past_given_up(deadline).await.ok_or(Failure::NoMajority)?;
        }

        let sequence = session.begin(deadline).await.ok_or(Failure::Backlog)?;
        let request = sequence.request(credentials, command.clone());
        let own_change = self.cache.get().map(|cache| cache.begin_change(&request, body));
        let sent = since_boot();
        let executed = self.client.submit_paced(&request, body, place, deadline).await;

        if !matches!(command, Command::KeepAlive { .. }) {
            self.is_active.store(true, Relaxed);
        }
        // A success proves that the session was alive at some moment after `sent`, but not that it still is.
        if matches!(executed, Ok(Executed { outcome: Ok(_), .. })) {
            *session.confirmed.lock() = sent;
        }
        match own_change {
            Some(change) if is_every_try_over(&executed) => {
                change.complete(executed.as_ref().ok().and_then(|executed| executed.outcome.as_ref().ok()))
            }
            // This ends the cache's lease.
            may_still_be_executed => drop(may_still_be_executed),
        }

        let result = self.interpret(&session, command, executed);
        if matches!(result, Err(Failure::Refused(Refusal::NoSpace))) {
            self.has_met_full_disks.store(true, Relaxed);
        }
        if is_outcome_known(&result) {
            sequence.complete();
        }

        if self.must_wait_until_applied(command, &result) {
            // A node answers any linearizable query only after it has applied the command.
            let _ = Box::pin(self.client.query(&Query::Usage, Freshness::Linearizable, deadline)).await;
        }
        result
    }

    fn must_wait_until_applied(&self, command: &Command, result: &Result<InSession, Failure>) -> bool {
        let is_visible_to_reads = !matches!(command, Command::KeepAlive { .. } | Command::Closed { .. });
        let has_outcome = matches!(result, Ok(_) | Err(Failure::Refused(_)));
        is_visible_to_reads && has_outcome && self.peeks_own_changes.load(Relaxed)
    }

    /// After an `uncertain` try, the cluster normally answers the last try with the stored reply. But some refusals are
    /// made without a look at the stored replies, and so become `Unknown`.
    fn interpret(
        &self,
        session: &Session,
        command: &Command,
        executed: Result<Executed, Failure>,
    ) -> Result<InSession, Failure> {
        let Executed { outcome, uncertain } = executed?;
        match outcome {
            // The cluster no longer knows the replies of the session.
            Err(Refusal::SessionEnded) => {
                self.current.mark_ended(session, self.opens.lock().len());
                if uncertain { Err(Failure::Unknown) } else { Ok(InSession::SessionEnded) }
            }
            // The session has ended, but the cluster still knows its replies, and has found that no try was executed.
            Err(Refusal::SessionEndedBefore) => {
                self.current.mark_ended(session, self.opens.lock().len());
                Ok(InSession::SessionEnded)
            }
            // The leader checks the free space before it proposes the command.
            Err(Refusal::NoSpace) if uncertain => Err(Failure::Unknown),
            // An earlier try may have succeeded, and the inode may have been removed or moved since. A node refuses an
            // inode outside the client's scope without a look at the stored replies. After a refusal, the caller of a
            // compare-and-swap or a transaction would make the update a second time.
            Err(Refusal::NoSuchInode) if uncertain && command.delivery().is_swap => Err(Failure::Unknown),
            // The cluster has deleted the reply for this sequence number.
            Err(Refusal::GivenUp) => Err(Failure::Unknown),
            Err(refusal) => Err(Failure::Refused(refusal)),
            Ok(reply) => Ok(InSession::Executed(reply)),
        }
    }
}

/// Whether no try of a command can still be on its way.
fn is_every_try_over(executed: &Result<Executed, Failure>) -> bool {
    matches!(executed, Ok(Executed { uncertain: false, .. }) | Err(Failure::NoMajority | Failure::Borrowed))
}

/// This demands less than [`is_every_try_over`]. An earlier try may still be on its way, but the cluster answers that
/// try with the stored reply.
fn is_outcome_known(result: &Result<InSession, Failure>) -> bool {
    !matches!(result, Err(Failure::Unknown | Failure::Stopped(_) | Failure::Damaged(_)))
}

pub(crate) fn is_about_locks(command: &Command) -> bool {
    command.delivery().if_late == IfLate::UndoesLocks
}
