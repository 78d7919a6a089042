//! How a *front end* (a mount, the library or the gateway) submits commands, and controls write-behind.
//!
//! Normally a command is *synchronous*: it is sent in the proxy's session, and its caller waits for the cluster. With
//! write-behind (`behind`), a client that makes many changes *borrows* inodes: the cluster reserves them for that
//! client. A command on these inodes completes in memory, and is *queued* to be sent later. So each command is first
//! offered to write-behind, and is synchronous only if write-behind does not take it.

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

    /// Queue a command if write-behind allows that, and otherwise send it. `within` is the only session that may
    /// execute the command; `None`: any.
    ///
    /// The future is boxed and the function is not inlined, so that other crates do not compile this code again.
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
            // Write-behind may have to find out which inodes to borrow. `look_up` finds the inode at a name in the
            // command. `prefetch` lists the directories that a program such as `rm -r` will probably reach next.
            let look_up = |query| self.query(query, deadline);
            let prefetch = |query| self.prefetch(query, deadline);
            let call = CommandCall { within, credentials, command: &command, body: &body };
            if let Queueing::Queued(reply) = behind.queue(call, look_up, prefetch, deadline).await? {
                return Ok(reply);
            }

            let sent = Instant::now();
            let reply = self.shared.submit(within, credentials, command, body, deadline).await?;
            // Inodes are borrowed only if changes follow each other quickly. The wait for the cluster must not count as
            // a pause between them.
            behind.exclude_wait(sent);
            // Later queued changes must get later file times than the program sees in this reply.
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
        // `confirmed` is when the session's last successful command was sent, as a time since the boot.
        let was_alive_recently = live.id == session && since_boot() < *live.confirmed.lock() + SESSION_CONFIRMED_TIME;
        if was_alive_recently {
            return Ok(());
        }
        // A `KeepAlive` can also report deleted files that the session has `closed`. This one reports none.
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
    /// * Its reply has a lower version, change index and fencing token than the cluster will assign. The final values
    ///   follow from the index of the command's log entry, which does not exist yet. (A file's version rises when its
    ///   content changes. Its change index also rises when its metadata changes.)
    /// * The attributes that a query returns may have the same provisional values.
    /// * The attributes in a listing may not reflect the command at all.
    ///
    /// Must be called within a tokio runtime.
    pub fn write_behind(&self, options: WriteBehind) {
        self.behind.get_or_init(|| crate::behind::start(self.shared.clone(), options));
    }

    /// Queued changes are lost if the session ends before the cluster has them. By default, the proxy then refuses the
    /// further changes and syncs of all programs. With `programs`, it refuses only those of the affected programs. Call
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

    /// Queue a [`Command::Closed`] behind the queued changes of this file. That command tells watchers that a program
    /// has closed the file after changing it. `false`: nothing was queued, and the caller must submit the command.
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

    /// Turn on a mode in which [`Proxy::peek`] reflects this proxy's own commands, although its answers may otherwise
    /// be stale. From now on, a command returns only when the node in use has applied it.
    pub fn make_peek_see_own_changes(&self) {
        self.shared.peeks_own_changes.store(true, Relaxed);
    }
}
