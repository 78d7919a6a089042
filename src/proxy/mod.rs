//! The interface of the cluster for all front ends: submit a command, run a query, read bytes.
//!
//! A *front end* is a mount, the library, or the gateway for a text protocol. Its *proxy*, a [`Proxy`], stands for the
//! replicated file system in the client's process, and has a session. For example, a mount calls [`Proxy::submit`] for
//! a `write(2)`. The module `session` gives the command a sequence number, and the module `client` sends it until a
//! node replies. With write-behind, the module `behind` may instead queue the command, and reply at once.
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
//! | 5 | `interface` | the methods of a proxy for commands, queries, reads and the cache |
//! | 6 | `transaction` | the several commands of one transaction |
//!
//! Some methods return a boxed future and are `#[inline(never)]`, so that other crates do not compile these futures
//! again.
//!
//! Deliberately absent: Raft and the server, errno, and everything else that only some front ends need.
//!
//! The design of sessions is from Ongaro's thesis, chapter 6.

pub mod ask;
mod behind;
mod client;
mod interface;
mod session;
mod transaction;

pub use behind::{Programs, WriteBehind, WriteBehindStatus};
pub use client::cache::{CacheGuard, Delay, OnDrop, Validity};
pub use client::caller::Caller;
pub use client::view::View;
pub use client::{ClusterClient, NoAddress};
pub use keelfs_base::uptime::since_boot;
pub use keelfs_protocol::links::upload_time;
pub use keelfs_protocol::{Capacity, Events, Failure, Freshness, Gap, Head, NodeStatus};
pub use transaction::{InUse, Sender};

use behind::WriteBehindClient;
use bytes::Bytes;
use keelfs_fs::{Command, Credentials, Ino, LockWait, SessionId};
use session::lock_waits::{LockWaiter, LockWaits};
use session::shared::ProxyParts;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

const CLOSE_TIME: Duration = Duration::from_secs(5);

/// The file system, for one front end. Clones share the session.
#[derive(Clone)]
pub struct Proxy {
    shared: Arc<ProxyParts>,
    behind: Arc<OnceLock<Arc<WriteBehindClient>>>,
    lock_waits: LockWaits,
}

impl ClusterClient {
    /// A proxy with a session of its own. `label` describes the session to people. Must be called within a tokio
    /// runtime.
    pub fn proxy(&self, label: &str) -> Proxy {
        self.follow_members();
        Proxy::new(self, label)
    }
}

impl Proxy {
    fn new(client: &ClusterClient, label: &str) -> Proxy {
        let shared = Arc::new(ProxyParts::new(client.for_session(), label));
        tokio::spawn(session::keepalive::run(Arc::downgrade(&shared)));
        Proxy { shared, behind: Arc::default(), lock_waits: LockWaits::default() }
    }

    /// This proxy's session. It is opened when first needed. If it has ended, a new one is opened, and the locks and
    /// orphans of the earlier session are lost.
    ///
    /// Call this before opening files: only live sessions keep orphans.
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

    pub fn nodes(&self) -> &ClusterClient {
        &self.shared.client
    }

    /// Count a use of an inode, so that the inode is kept while it is unlinked. Call this first, and then check that
    /// the inode exists: the result of that check then stays true. `false`: this session has already reported the inode
    /// as an unused orphan. Treat it as deleted.
    pub fn opened(&self, ino: Ino) -> bool {
        self.shared.opens.lock().opened(ino)
    }

    /// Take back one [`Proxy::opened`] that returned `true`.
    pub fn closed(&self, ino: Ino) {
        self.shared.opens.lock().closed(ino);
    }

    /// Set the function that lists the open files for [`ClusterClient::open_files_at`]. Only the first call counts.
    pub fn list_open_files_with(&self, list: Box<dyn Fn() -> Vec<Ino> + Send + Sync>) {
        let _ = self.shared.open_files.set(list);
    }

    /// Wait until the cluster asks about orphans that are in use here, and return them. It asks about once a second.
    ///
    /// A mount also counts an inode that its kernel merely caches. The front end should end such uses with
    /// [`Proxy::closed`], so that the cluster can free the orphans.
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

    /// A handle with which the caller of a waiting lock request sleeps until the wait may have ended.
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

#[cfg(test)]
mod tests;
