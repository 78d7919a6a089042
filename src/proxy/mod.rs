//! The interface of the cluster for all front ends: submit a command, run a query, read bytes.
//!
//! A *front end* is a mount, the library, or the gateway. Its [`Proxy`] stands for the replicated file system in the
//! client's process, and has a session. For example, a mount calls [`Proxy::submit`] for a `write(2)`. With
//! write-behind, `behind` may queue the command, and reply at once. Otherwise `session` gives the command a sequence
//! number, and `client` sends it until a node replies. [`Proxy::query`] and [`Proxy::read`] try the cache before they
//! ask a node.
//!
//! With write-behind, a client *borrows* inodes from the cluster, so that it can change them in memory. Another client
//! that needs such an inode *recalls* the delegation, and waits until the queued changes have arrived. A command that
//! is not queued is *synchronous*: its caller waits for the cluster.
//!
//! A proxy promises:
//!
//! * A command is executed once, however often it had to be sent, and its caller gets the reply of that execution.
//! * A query and a read reflect every command that completed before they began.
//! * No call takes longer than its deadline, and [`Failure`] says exactly what is known then.
//!
//! Each layer uses only itself and the layers above it.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `ask` | queries and commands with typed results |
//! | 2 | `client` | how a client sends a request, and repeats it until its deadline. Also the cache of a mount, and views for backups |
//! | 3 | `session` | sequence numbers, files in use, and how a session is used and kept alive |
//! | 4 | `behind` | write-behind: changes that complete in memory, and are sent later |
//! | 5 | `transaction` | the several commands of one transaction |
//!
//! Deliberately absent: Raft and the server, errno, and everything else that only some front ends need.
//!
//! The design of sessions is from Ongaro's thesis, chapter 6.

pub mod ask;
mod behind;
mod client;
mod released;
mod session;
mod transaction;

pub use behind::{Programs, WriteBehind, WriteBehindStatus};
pub use client::cache::{CacheGuard, Delay, OnDrop, Validity};
pub use client::caller::Caller;
pub use client::view::View;
pub use client::{Client, NoAddress};
pub use keelfs_base::uptime::since_boot;
pub use keelfs_protocol::{Capacity, Events, Failure, Freshness, Gap, Head, NodeStatus};
pub use transaction::{InUse, Sender};

use behind::{CommandCall, WriteBehindClient};
use bytes::{Bytes, BytesMut};
use client::Answered;
use client::cache::Cache;
use client::contents::Needs;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use keelfs_base::timing::{RECALL_TIME_MIN, SESSION_CONFIRMED_TIME};
use keelfs_fs::{
    Answer, Command, Credentials, DirectoryEntry, Ino, LockWait, LogIndex, MountProfile, Query, Refusal, Reply,
    Request, SessionId,
};
use keelfs_protocol::{AwaitChange, FileRange, GetCapacity, KeepView, LeasedQuery};
use session::lock_waits::{LockWaiter, LockWaits};
use session::shared::ProxyParts;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How long closing a proxy may take to end its session.
const CLOSE_TIME: Duration = Duration::from_secs(5);

/// The file system, for one front end. Clones share the session.
#[derive(Clone)]
pub struct Proxy {
    shared: Arc<ProxyParts>,
    /// Set by [`Proxy::write_behind`].
    behind: Arc<OnceLock<Arc<WriteBehindClient>>>,
    lock_waits: LockWaits,
}

/// [`Request::sessionless`] under its name in an earlier release, kept for programs that use the library.
pub fn sessionless(command: Command) -> Request {
    Request::sessionless(command)
}

impl Client {
    /// A proxy with a session of its own. `label` describes the session to people. Must be called within a tokio
    /// runtime.
    pub fn proxy(&self, label: &str) -> Proxy {
        self.follow_members();
        Proxy::new(self, label)
    }

    /// An earlier name, kept for programs that use the library.
    #[doc(hidden)]
    pub fn volume(&self, label: &str) -> Proxy {
        self.proxy(label)
    }
}

impl Proxy {
    fn new(client: &Client, label: &str) -> Proxy {
        let shared = Arc::new(ProxyParts::new(client.for_session(), label));
        tokio::spawn(session::keepalive::keep(Arc::downgrade(&shared)));
        Proxy { shared, behind: Arc::default(), lock_waits: LockWaits::default() }
    }

    // --- commands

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
            let queued = behind.queue(call, look_up, prefetch, deadline).await?;
            if let Some(reply) = queued {
                return Ok(reply);
            }

            // The command is synchronous, and write-behind must learn two things about it. The first is how long the
            // program waits here: only a busy client borrows inodes, and this wait must not count as idle time. The
            // second is the file times in the reply, because later queued changes must get later times.
            let sent = Instant::now();
            let reply = self.shared.submit(within, credentials, command, body, deadline).await?;
            behind.note_waited(sent);
            if let Reply::Attributes(changed) = &reply {
                behind.note_seen(changed);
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
    /// The log index of a queued command is not known yet. So its reply has a lower version, change index or fencing
    /// token than the cluster will assign, and so may the attributes that queries return. The attributes in a listing
    /// may not reflect queued commands at all. Must be called within a tokio runtime.
    pub fn write_behind(&self, options: WriteBehind) {
        self.behind.get_or_init(|| behind::start(self.shared.clone(), options));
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
            behind.note_listed(directory, entries);
        }
    }

    // --- the cache

    /// Cache up to about `bytes_max` bytes of answers, and repeat them without asking a node until a change touches
    /// them.
    ///
    /// `on_drop` is called with the objects that a change touches, before that change completes. When `on_drop`
    /// returns, the front end must no longer use earlier answers about these objects, for example in the kernel's
    /// caches.
    pub fn enable_cache(&self, bytes_max: u64, on_drop: OnDrop) {
        let cache = self.shared.cache.get_or_init(|| Arc::new(Cache::new(bytes_max, on_drop)));
        let client = self.shared.client.clone();
        tokio::spawn(client::lease::maintain(client, Arc::downgrade(cache), cache.lease_wanted.clone()));
    }

    /// Change how many bytes the cache may keep. What no longer fits is evicted at once.
    #[doc(hidden)]
    pub fn resize_cache(&self, bytes_max: u64) {
        if let Some(cache) = self.shared.cache.get() {
            cache.resize(bytes_max);
        }
    }

    /// Set a second function that is called after `on_drop` of [`Proxy::enable_cache`], but only for changes that may
    /// come from another client. Call this right after `enable_cache`.
    pub fn report_changes_of_others(&self, report: OnDrop) {
        if let Some(cache) = self.shared.cache.get() {
            cache.on_change_by_other.get_or_init(|| report);
        }
    }

    /// For a front end that cannot drop every answer within `on_drop`: a mount, for example, may have to wait until a
    /// name has expired in the kernel. After `on_drop`, a change of another client also waits for the future that
    /// `delay` returns. The delay must be much shorter than a lease. Call this right after [`Proxy::enable_cache`].
    pub fn delay_changes(&self, delay: Delay) {
        if let Some(cache) = self.shared.cache.get() {
            cache.delay.get_or_init(|| delay);
        }
    }

    /// Whether the proxy has a valid lease. Then `on_drop` of [`Proxy::enable_cache`] has been called for all changes
    /// that are visible now.
    pub fn has_lease(&self) -> bool {
        self.shared.cache.get().is_some_and(|cache| cache.has_lease())
    }

    /// Whether a command of this proxy was ever refused with [`Refusal::NoSpace`].
    pub fn has_met_full_disks(&self) -> bool {
        self.shared.has_met_full_disks.load(Relaxed)
    }

    /// From now on, a command returns only when the nearest node has applied it, so that even the stale answers of
    /// [`Proxy::peek`] reflect this proxy's own commands.
    pub fn peek_own_changes(&self) {
        self.shared.peeks_own_changes.store(true, Relaxed);
    }

    // --- queries

    /// The answer of [`Proxy::query`], if it is in memory.
    pub fn cached(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        let from_cache = || self.shared.cache.get()?.answer(query);
        match self.behind.get() {
            Some(behind) => behind.answer_from_memory(query, from_cache),
            None => from_cache(),
        }
    }

    /// Run a linearizable query: the answer reflects every command that completed before this call began.
    #[inline(never)]
    pub fn query(&self, query: Query, deadline: Instant) -> BoxFuture<'_, Result<Answer, Failure>> {
        match self.behind.get() {
            Some(behind) => behind.query(query, move |query| self.query_cluster(query, deadline), deadline).boxed(),
            None => self.query_cluster(query, deadline),
        }
    }

    /// The cluster's answer, which may lack queued changes: under the lease if possible, and otherwise from any node.
    fn query_cluster(&self, query: Query, deadline: Instant) -> BoxFuture<'_, Result<Answer, Failure>> {
        Box::pin(async move {
            let no_wait_limit = u32::MAX;
            match self.leased_query(&query, no_wait_limit, deadline).await {
                Some(answer) => Ok(answer?),
                None => self.shared.client.query(&query, Freshness::Linearizable, deadline).await,
            }
        })
    }

    /// Answer from the cache, or else ask the node of the lease and cache its answer. The node may take `wait_ms_max`.
    /// `None`: there is no lease, or its node has not answered.
    async fn leased_query(
        &self,
        query: &Query,
        wait_ms_max: u32,
        deadline: Instant,
    ) -> Option<Result<Answer, Refusal>> {
        let cache = self.shared.cache.get()?;
        if let Some(answer) = cache.answer(query) {
            return Some(answer);
        }

        let fill = cache.begin_fill()?;
        let request = |wait_ms| LeasedQuery { query: query.clone(), wait_ms: wait_ms_max.min(wait_ms) };
        let (leased, _) = self.shared.client.ask_at(fill.node, request, deadline).await?;
        cache.keep(fill, query, &leased);
        Some(leased.answer)
    }

    /// Get an answer into the cache, unless that would recall a delegation. The result may lack queued changes.
    #[inline(never)]
    pub fn prefetch(&self, query: Query, deadline: Instant) -> BoxFuture<'_, Option<Answer>> {
        // A node starts no recall for a request that can wait less than `RECALL_TIME_MIN`, so stay just below that.
        let wait_ms = RECALL_TIME_MIN.as_millis() as u32 - 1;
        Box::pin(async move { self.leased_query(&query, wait_ms, deadline).await?.ok() })
    }

    /// As [`Proxy::query`], but always from the cluster, and without relying on leases: a majority first confirms that
    /// the leader still leads. The answer may lack queued changes.
    pub async fn confirmed_query(&self, query: Query, deadline: Instant) -> Result<Answer, Failure> {
        self.shared.client.query(&query, Freshness::Confirmed, deadline).await
    }

    /// Block invalidations until the guard is dropped. `None`: the proxy has no cache.
    ///
    /// A front end holds the guard while it passes an answer on to the kernel. Otherwise `on_drop` could run just
    /// before the kernel gets the answer, and the kernel would keep an outdated answer.
    pub fn hold_cache(&self) -> Option<CacheGuard<'_>> {
        Some(self.shared.cache.get()?.hold())
    }

    /// As [`Proxy::hold_cache`], to pass on the attributes of an inode. If the inode is borrowed, the guard also has
    /// its current attributes from memory. `None`: the kernel must not cache the attributes, for example because the
    /// proxy has no cache, or the delegation of the inode is ending.
    pub fn hold_attributes(&self, ino: Ino) -> Option<CacheGuard<'_>> {
        match self.behind.get() {
            Some(behind) => behind.hold_attributes(ino),
            None => self.hold_cache(),
        }
    }

    /// Query the state of the nearest node, however old it is. Use this if a stale answer does no harm: because the
    /// following command checks it again (as `Unlink` does with its `expected` inode), or because the user of a mount
    /// has chosen stale reads.
    pub async fn peek(&self, query: Query, deadline: Instant) -> Result<Answer, Failure> {
        if let Some(answer) = self.cached(&query) {
            return Ok(answer?);
        }
        self.shared.client.query(&query, Freshness::Nearest, deadline).await
    }

    // --- reads

    /// Up to `length` bytes of a file from `offset`, linearizable. Holes are zeros. The result is shorter only at the
    /// end of the file.
    pub async fn read(&self, ino: Ino, offset: u64, length: u32, deadline: Instant) -> Result<Bytes, Failure> {
        let range = FileRange { ino, offset, length };
        let read = || self.read_cluster(range, Freshness::Linearizable, Needs::Bytes, deadline);
        if let Some(behind) = self.behind.get() {
            // The cluster lacks the queued changes. If none of them alters these bytes, try to read without waiting.
            if behind.may_pass_queue(range) {
                let (_, bytes) = read().await?;
                // A short read has found the end of the file, which a queued write may have moved. Then the read is
                // repeated below, after the cluster has the queued changes.
                if bytes.len() == length as usize {
                    return Ok(bytes);
                }
            }
            behind.wait_for_changes_of(ino, deadline).await?;
        }
        let (_, bytes) = read().await?;
        Ok(bytes)
    }

    /// As [`Proxy::read`], with a choice of freshness. Also returns the version and size of the file. All bytes are of
    /// that version, even if they came in several responses. If the file changes during each attempt, this is refused
    /// as `VersionMismatch`.
    #[inline(never)]
    pub fn read_as(
        &self,
        ino: Ino,
        offset: u64,
        length: u32,
        freshness: Freshness,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(Head, Bytes), Failure>> {
        Box::pin(async move {
            if let Some(behind) = self.behind.get() {
                behind.wait_for_changes_of(ino, deadline).await?;
            }
            self.read_cluster(FileRange { ino, offset, length }, freshness, Needs::BytesAndHead, deadline).await
        })
    }

    /// Read what the cluster has, regardless of queued changes: under the lease if possible, and otherwise from any
    /// node.
    #[inline(never)]
    fn read_cluster(
        &self,
        range: FileRange,
        freshness: Freshness,
        needs: Needs,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(Head, Bytes), Failure>> {
        Box::pin(async move {
            if freshness == Freshness::Linearizable
                && let Some(cache) = self.shared.cache.get()
            {
                let under_lease = self.shared.client.read_with_lease(cache, range, needs, deadline).await;
                if let Some(read) = under_lease {
                    return Ok(read?);
                }
            }

            // Try again while the file changes during the read, but only for half of the time. An attempt that runs
            // into the deadline fails as if the cluster did not answer, which is the wrong error for a busy file.
            let retry_until = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
            loop {
                // The future is boxed because it is large, and a read from memory does not need it.
                match Box::pin(self.read_one_version(range, freshness, deadline)).await {
                    Err(Failure::Refused(Refusal::VersionMismatch { .. })) if Instant::now() < retry_until => {}
                    read => return read,
                }
            }
        })
    }

    /// Read a range with as many requests as it needs. Refused as `VersionMismatch` if the file changes between two of
    /// them.
    async fn read_one_version(
        &self,
        range: FileRange,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<(Head, Bytes), Failure> {
        let (head, first) = self.shared.client.read(range, freshness, deadline).await?;
        let wanted = range.bytes_in(head);
        if first.len() >= wanted {
            return Ok((head, first));
        }

        let mut bytes = BytesMut::from(&first[..]);
        while bytes.len() < wanted {
            let offset = range.offset + bytes.len() as u64;
            let length = range.length - bytes.len() as u32;
            let rest = FileRange { ino: range.ino, offset, length };
            let (next_head, more) = self.shared.client.read(rest, freshness, deadline).await?;
            // An unchanged file has more bytes here. An empty response is refused too, or the loop would never end.
            if next_head != head || more.is_empty() {
                return Err(Refusal::VersionMismatch { current: next_head.version }.into());
            }
            bytes.extend_from_slice(&more);
        }
        Ok((head, bytes.freeze()))
    }

    /// How much can be stored, and how much of that is free, for `statfs(2)`.
    pub async fn capacity(&self, deadline: Instant) -> Result<Capacity, Failure> {
        self.shared.client.ask(|wait_ms| GetCapacity { wait_ms }, deadline).await
    }

    /// Have a node keep its current state, so that the whole tree can be read as of one log entry. That state reflects
    /// every completed command. `None`: the node has too many views. Refused as `Unsupported` by nodes of earlier
    /// releases.
    pub async fn view(&self, deadline: Instant) -> Result<Option<View>, Failure> {
        let client = self.shared.client.clone();
        let Answered { response, from: node, .. } = client.ask_tree(|wait_ms| KeepView { wait_ms }, deadline).await?;
        Ok(response.map(|at| View { client, node, at }))
    }

    // --- the session, and the inodes that it uses

    /// This proxy's session. It is opened when first needed, and again after it has ended, with another id: the locks
    /// and orphans of the earlier session are lost. Call this before opening files: the cluster asks only live sessions
    /// about orphans.
    pub async fn session(&self, deadline: Instant) -> Result<SessionId, Failure> {
        Ok(self.shared.current.session(deadline).await?.id)
    }

    /// The session that is open now; 0: none.
    pub fn live_session(&self) -> SessionId {
        match self.shared.current.state() {
            session::current::SessionState::Live(session) => session.id,
            _ => SessionId(0),
        }
    }

    /// A proxy with the same connections and another session.
    pub fn sibling(&self) -> Proxy {
        Proxy::new(self.nodes(), &self.shared.current.label)
    }

    /// The client through which this proxy reaches the nodes.
    pub fn nodes(&self) -> &Client {
        &self.shared.client
    }

    /// Count a use of an inode, so that the inode is kept while it is unlinked. Call this first, and then check that
    /// the inode exists: from this call on, the session does not report the inode as unused, so the result of the check
    /// stays true. `false`: nothing was counted, because the inode is an orphan that this session has already reported
    /// as unused. Treat the inode as deleted.
    pub fn opened(&self, ino: Ino) -> bool {
        self.shared.opens.lock().opened(ino)
    }

    /// Take back one [`Proxy::opened`] that returned `true`.
    pub fn closed(&self, ino: Ino) {
        self.shared.opens.lock().closed(ino);
    }

    /// Set the function that lists the files which programs have open. It is called when a node collects the open files
    /// of its mounts for [`Client::open_files_at`]. Only the first function that is set counts.
    pub fn list_open_files_with(&self, list: Box<dyn Fn() -> Vec<Ino> + Send + Sync>) {
        let _ = self.shared.open_files.set(list);
    }

    /// Wait until the cluster asks about orphans, inodes without a name, that are in use here, and return them. The
    /// cluster asks about once a second, as long as there are such orphans.
    ///
    /// A use need not be an open file: a mount also counts an inode that its kernel merely caches. The front end should
    /// end such uses of the returned orphans with [`Proxy::closed`], so that the cluster can free them.
    pub async fn nameless(&self) -> Vec<Ino> {
        loop {
            let asked = self.shared.orphans_asked.notified();
            let orphans = self.shared.opens.lock().take_used_orphans();
            if !orphans.is_empty() {
                return orphans;
            }
            asked.await;
        }
    }

    /// Wait until the state may have changed since `seen` (0: return at once), or until the deadline. Returns the
    /// node's applied index, or `seen` if the request has failed or the node lags behind `seen`.
    pub async fn changed_since(&self, seen: LogIndex, deadline: Instant) -> LogIndex {
        let changed = self.shared.client.ask(|wait_ms| AwaitChange { seen, wait_ms }, deadline).await;
        changed.map_or(seen, |index| index.max(seen))
    }

    /// For a lock request that waits in the cluster's queue: a handle with which its caller sleeps until the wait may
    /// have ended.
    #[doc(hidden)]
    pub fn lock_waiter(&self, session: SessionId, wait: LockWait) -> LockWaiter {
        self.lock_waits.waiter(self.nodes(), session, wait)
    }

    /// Stop renewing the session, so that it expires. Later commands fail with [`Failure::Stopped`].
    pub fn abandon(&self) {
        self.shared.current.close();
    }

    /// End the session, as an unmount does: its locks and orphans are released at once. Later commands fail with
    /// [`Failure::Stopped`].
    pub async fn close(&self) {
        if let Some(behind) = self.behind.get() {
            behind.close().await;
        }
        let Some(session) = self.shared.current.close() else { return };
        let deadline = Instant::now() + CLOSE_TIME;
        let Some(sequence) = session.begin(deadline).await else { return };
        let request = sequence.request(Credentials::default(), Command::CloseSession);
        let closed = self.shared.client.submit(&request, &Bytes::new(), deadline).await;
        if closed.is_err() {
            tracing::warn!("could not end session {} in time: it expires", session.id.0);
        }
    }
}

// Earlier names, kept for programs that use the library.
#[doc(hidden)]
pub use CacheGuard as Held;

#[cfg(test)]
mod tests;
