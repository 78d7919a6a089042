//! How a front end submits commands, and controls write-behind.

use crate::behind::{CommandCall, Queueing};
use crate::{Programs, Proxy, WriteBehind, WriteBehindStatus};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::timing::SESSION_CONFIRMED_TIME;
use keelfs_base::uptime::since_boot;
use keelfs_fs::{Command, Credentials, DirectoryEntry, Ino, MountProfile, Reply, SessionId};
use keelfs_protocol::Failure;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

impl Proxy {
    /// Execute a command once. If the future is dropped, the command may or may not be executed.
    pub async fn submit(
        &self,
        credentials: Credentials,
        command: Command,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        self.execute(None, credentials, command, body, deadline).await
    }

    /// As [`Proxy::submit`], but only in this session: after its end, the command is refused as `SessionEnded`. Use
    /// this for commands that must not be executed once the session's locks are lost.
    pub async fn submit_within(
        &self,
        session: SessionId,
        credentials: Credentials,
        command: Command,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        self.execute(Some(session), credentials, command, body, deadline).await
    }

    /// `within` is the only session that may execute the command; `None`: any.
    #[inline(never)]
    fn execute(
        &self,
        within: Option<SessionId>,
        credentials: Credentials,
        command: Command,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Reply, Failure>> {
        let Some(behind) = self.behind.get() else {
            return self.shared.submit(within, credentials, command, body, deadline);
        };
        Box::pin(async move {
            let look_up = |query| self.query(query, deadline);
            let prefetch = |query| self.prefetch(query, deadline);
            let call = CommandCall { within, credentials, command: &command, body: &body };
            if let Queueing::Queued(reply) = behind.queue(call, look_up, prefetch, deadline).await? {
                return Ok(reply);
            }

            let sent = Instant::now();
            let reply = self.shared.submit(within, credentials, command, body, deadline).await?;
            behind.exclude_wait(sent);
            if let Reply::Attributes(changed) = &reply {
                behind.advance_seen_time(changed);
            }
            Ok(reply)
        })
    }

    /// Fail unless this session was alive a moment ago. If no recent command of the session has succeeded, this sends
    /// a `KeepAlive`, which costs a log entry.
    pub async fn confirm_session(&self, session: SessionId, deadline: Instant) -> Result<(), Failure> {
        let live = self.shared.current.session(deadline).await?;
        let was_alive_recently = live.id == session && since_boot() < *live.confirmed.lock() + SESSION_CONFIRMED_TIME;
        if was_alive_recently {
            return Ok(());
        }
        let keep_alive = Command::KeepAlive { closed: Vec::new() };
        self.shared.submit(Some(session), Credentials::default(), keep_alive, Bytes::new(), deadline).await.map(drop)
    }

    /// Tell the cluster that this proxy is a mount. Its sessions then outlast a silence of up to ten minutes, unless
    /// another client needs what they hold. Call this before the first command.
    pub fn register_mount(&self, profile: MountProfile) {
        self.shared.current.mount.get_or_init(|| profile);
    }

    // --- write-behind

    /// Turn write-behind on: from now on, a command may be queued, and complete before it is durable.
    ///
    /// While a command is queued, some results are provisional:
    ///
    /// * Its reply has a lower version, change index and fencing token than the cluster will assign, because the
    ///   command's log entry does not exist yet.
    /// * The attributes that a query returns may have the same provisional values.
    /// * The attributes in a listing may not reflect the command at all.
    ///
    /// Must be called within a tokio runtime.
    pub fn write_behind(&self, options: WriteBehind) {
        self.behind.get_or_init(|| crate::behind::start(self.shared.clone(), options));
    }

    /// After a loss of queued changes, refuse the changes and syncs only of the affected programs, instead of all. Call
    /// this right after [`Proxy::write_behind`].
    pub fn tell_programs_apart(&self, programs: Arc<dyn Programs>) {
        if let Some(behind) = self.behind.get() {
            behind.programs.get_or_init(|| programs);
        }
    }

    pub fn write_behind_status(&self) -> WriteBehindStatus {
        self.behind.get().map(|behind| behind.status()).unwrap_or_default()
    }

    /// Wait until all commands that have completed are durable.
    pub async fn sync(&self, deadline: Instant) -> Result<(), Failure> {
        if let Some(behind) = self.behind.get() { behind.sync(deadline).await } else { Ok(()) }
    }

    /// Queue a [`Command::Closed`] behind the queued changes of this file. `false`: the caller must submit the command.
    pub fn queue_close(&self, ino: Ino) -> bool {
        self.behind.get().is_some_and(|behind| behind.queue_close(ino))
    }

    /// Tell write-behind that a program has listed these entries, and so may change all of them next.
    pub fn note_listed(&self, directory: Ino, entries: &[DirectoryEntry]) {
        if let Some(behind) = self.behind.get() {
            behind.remember_listing(directory, entries);
        }
    }

    /// Whether a command of this proxy was ever refused with `Refusal::NoSpace`.
    pub fn has_met_full_disks(&self) -> bool {
        self.shared.has_met_full_disks.load(Relaxed)
    }

    /// Let [`Proxy::peek`] reflect this proxy's own commands. From now on, a command returns only when the node in use
    /// has applied it.
    pub fn make_peek_see_own_changes(&self) {
        self.shared.peeks_own_changes.store(true, Relaxed);
    }
}
