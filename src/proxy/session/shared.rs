//! The parts of a proxy, and how it submits a command in its session.

use super::current::CurrentSession;
use super::opens::OpenInodes;
use crate::client::Client;
use crate::client::cache::Cache;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_base::uptime::since_boot;
use keelfs_fs::{Command, Credentials, IfLate, Ino, Query, Refusal, Reply, SessionId};
use keelfs_protocol::{Executed, Failure, Freshness, check_body};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout_at;

/// The most bytes of commands that one proxy has in flight.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// What a command counts for, in addition to its body.
const COMMAND_BYTES: usize = 1024;

const _: () = assert!(IN_FLIGHT_BYTES_MAX > 8 * (BODY_BYTES_MAX + COMMAND_BYTES));

pub(crate) struct ProxyParts {
    pub(crate) client: Client,
    pub(crate) current: CurrentSession,
    pub(crate) opens: Mutex<OpenInodes>,
    /// Set if this proxy keeps answers.
    pub(crate) cache: OnceLock<Arc<Cache>>,
    /// The cluster has asked about orphans.
    pub(crate) asked: Notify,
    /// Set for a mount: lists the files that its programs have open.
    pub(crate) open_files: OnceLock<Box<dyn Fn() -> Vec<Ino> + Send + Sync>>,
    pub(crate) peeks_own_changes: AtomicBool,
    /// The session may have come to hold something since its last renewal was sent.
    pub(crate) is_active: AtomicBool,
    pub(crate) has_met_full_disks: AtomicBool,
    in_flight: Semaphore,
}

impl ProxyParts {
    pub(crate) fn new(client: Client, label: &str) -> ProxyParts {
        let (current, opens, asked) = (CurrentSession::new(client.clone(), label), Mutex::default(), Notify::new());
        let (cache, in_flight) = (OnceLock::new(), Semaphore::new(IN_FLIGHT_BYTES_MAX));
        let (open_files, peeks_own_changes) = (OnceLock::new(), AtomicBool::new(false));
        let is_active = AtomicBool::new(true);
        ProxyParts {
            client,
            current,
            opens,
            cache,
            asked,
            open_files,
            peeks_own_changes,
            is_active,
            has_met_full_disks: AtomicBool::new(false),
            in_flight,
        }
    }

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
            // Wait for space among the commands in flight.
            let permits = self.in_flight.acquire_many((body.len() + COMMAND_BYTES) as u32);
            let Ok(Ok(_permits)) = timeout_at(deadline.into(), permits).await else { return Err(Failure::Backlog) };
            let in_session = || self.submit_in_session(within, credentials, &command, &body, deadline);
            match in_session().await? {
                Some(reply) => Ok(reply),
                None => in_session().await?.ok_or(Failure::NoMajority),
            }
        })
    }

    /// `None`: the session had ended, so the command was not executed and can be submitted again in a new session.
    async fn submit_in_session(
        &self,
        within: Option<SessionId>,
        credentials: Credentials,
        command: &Command,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Option<Reply>, Failure> {
        let session = self.current.session(deadline).await?;
        if within.is_some_and(|only| only != session.id) {
            return Err(Refusal::SessionEnded.into());
        }
        if is_about_locks(command) {
            session.wait_past_given_up(deadline).await.ok_or(Failure::NoMajority)?;
        }
        let guard = session.begin(deadline).await.ok_or(Failure::Backlog)?;
        let request = guard.request(credentials, command.clone());
        let change = self.cache.get().map(|cache| cache.begin_change(&request));
        let sent = since_boot();
        let executed = self.client.submit(&request, body, deadline).await;
        if !matches!(command, Command::KeepAlive { .. }) {
            self.is_active.store(true, Relaxed);
        }
        if matches!(executed, Ok(Executed { outcome: Ok(_), .. })) {
            *session.confirmed.lock() = sent;
        }
        if let (Some(change), Ok(Executed { uncertain: false, .. }) | Err(Failure::NoMajority | Failure::Borrowed)) =
            (change, &executed)
        {
            change.settle();
        }
        let result = match executed {
            Ok(Executed { outcome: Err(Refusal::SessionEnded), uncertain }) => {
                self.current.ended(&session, self.opens.lock().len());
                if uncertain { Err(Failure::Unknown) } else { Ok(None) }
            }
            Ok(Executed { outcome: Err(Refusal::SessionEndedBefore), .. }) => {
                self.current.ended(&session, self.opens.lock().len());
                Ok(None)
            }
            // This comes before the log, and says nothing about an earlier try.
            Ok(Executed { outcome: Err(Refusal::NoSpace), uncertain: true }) => Err(Failure::Unknown),
            // So does this refusal for a limited key, if an earlier try has removed a directory of the transaction, or
            // if the file has left the key's directory since. The caller of a compare-and-swap would repeat its update.
            Ok(Executed { outcome: Err(Refusal::NoSuchInode), uncertain: true }) if command.delivery().is_swap => {
                Err(Failure::Unknown)
            }
            // The first copy of the request may have been executed.
            Ok(Executed { outcome: Err(Refusal::GivenUp), .. }) => Err(Failure::Unknown),
            Ok(Executed { outcome, .. }) => outcome.map(Some).map_err(Failure::Refused),
            Err(failure) => Err(failure),
        };
        if matches!(result, Err(Failure::Refused(Refusal::NoSpace))) {
            self.has_met_full_disks.store(true, Relaxed);
        }
        // Otherwise the command was executed, or certainly will not be.
        if !matches!(result, Err(Failure::Unknown | Failure::Stopped(_) | Failure::Damaged(_))) {
            guard.settle();
        }
        let is_visible = !matches!(command, Command::KeepAlive { .. } | Command::Closed { .. });
        if is_visible && matches!(result, Ok(_) | Err(Failure::Refused(_))) && self.peeks_own_changes.load(Relaxed) {
            // The node answers when it has applied the command. If none does, the command has still been executed.
            let _ = Box::pin(self.client.query(&Query::Usage, Freshness::Linearizable, deadline)).await;
        }
        result
    }
}

pub(crate) fn is_about_locks(command: &Command) -> bool {
    command.delivery().if_late == IfLate::UndoesLocks
}
