//! The type [`Client`], and its calls by inode.
//!
//! Commands and most queries name inodes, and not paths. So each operation by path consists of a few of these calls.
//! The proxy retries each call until its deadline.

use super::error::Result;
use super::path::TreePath;
use super::queues::WriteQueues;
use bytes::Bytes;
use keelfs_fs::{
    Answer, Attributes, Command, Credentials, DirectoryEntry, FileKind, Ino, Location, Name, Query, Refusal, Reply,
};
use keelfs_proxy::ask::{self, Ask, Within, typed};
use keelfs_proxy::{Failure, Proxy, Sender, View};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::task::TaskTracker;

const PAGE_ENTRIES: u32 = 1000;
/// How many directories a walk lists at the same time. So many full pages still pass a slow link within the timeout.
pub(crate) const DIRECTORIES_AT_ONCE: usize = 16;

/// A client of one cluster.
///
/// It finds the other nodes itself, and repeats a request at another node until its
/// [timeout](super::ConnectOptions::timeout). A change is executed once, however often it was sent. Clones are cheap
/// and share the connections, and many tasks may use one client at the same time. It needs a tokio runtime.
///
/// If the future of a change is dropped, the change may or may not be made.
#[derive(Clone)]
pub struct Client {
    #[doc(hidden)]
    pub proxy: Proxy,
    /// If set, queries go to this view instead of the current state.
    view: Option<Arc<View>>,
    /// The directory where paths begin: the root of the tree, or the root of a snapshot. A client whose root is in a
    /// snapshot must only be used for reading.
    #[doc(hidden)]
    pub root: Ino,
    /// Applies to each call and not to a whole operation, because an upload takes as long as its size requires.
    #[doc(hidden)]
    pub timeout: Duration,
    credentials: Credentials,
    /// Applies to new files and directories whose mode the caller does not choose.
    pub(super) umask: u32,
    pub(super) queues: Arc<WriteQueues>,
    /// The tasks that give back locks and views in the background. [`Client::close`] waits for them.
    releases: TaskTracker,
}

/// A position in the listing of a directory.
pub struct Pages {
    directory: Ino,
    /// The cookie of the last entry that was read. 0 is before the first entry.
    after: u64,
}

impl Pages {
    pub fn of(directory: Ino) -> Pages {
        Pages { directory, after: 0 }
    }
}

pub fn own_credentials() -> Credentials {
    Credentials { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() }
}

impl Client {
    /// End the client's session, also for its clones: later changes fail. Without this, the cluster ends it 30 seconds
    /// after the last clone was dropped.
    pub async fn close(&self) {
        // `wait` returns only once the tracker is closed and its tasks have ended.
        self.releases.close();
        tokio::join!(self.proxy.close(), self.releases.wait());
    }

    /// This is public for the simulation, which makes its own connections.
    #[doc(hidden)]
    pub fn new(proxy: Proxy, timeout: Duration) -> Client {
        Client {
            proxy,
            view: None,
            root: Ino::ROOT,
            timeout,
            credentials: own_credentials(),
            umask: 0o022,
            queues: Arc::default(),
            releases: TaskTracker::new(),
        }
    }

    /// A client that shares the connections, but not the session.
    pub(super) fn sibling(&self) -> Client {
        Client { proxy: self.proxy.sibling(), ..self.clone() }
    }

    /// Give back a lock or a view in the background. Destructors call this, perhaps outside a tokio runtime. The task
    /// then does not run, and the cluster ends the lock or the view by itself after a while.
    pub(super) fn release(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            self.releases.spawn_on(task, &runtime);
        }
    }

    /// A command that is sent through the [`Sender`] is executed in the current session or not at all, whereas
    /// [`Client::submit`] may move on to a new session.
    pub(super) async fn sender(&self) -> Result<Sender, Failure> {
        let session = Box::pin(self.proxy.session(self.deadline())).await?;
        Ok(Sender { session, credentials: self.credentials, timeout: self.timeout })
    }

    /// A client that answers queries from this view. Read its files with [`Client::bytes`]: [`Client::read`] and
    /// [`Client::open`] always read the current contents.
    #[doc(hidden)]
    pub fn as_of(&self, view: Arc<View>) -> Client {
        Client { view: Some(view), ..self.clone() }
    }

    /// A client that may set any owner, and quotas.
    pub(crate) fn as_root(&self) -> Client {
        Client { credentials: Credentials { uid: 0, gid: 0 }, ..self.clone() }
    }

    #[doc(hidden)]
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    #[doc(hidden)]
    pub async fn ask<T: Within<Answer>>(&self, ask: Ask<T>) -> Result<T, Failure> {
        typed(self.query(ask.query).await?)
    }

    /// As [`Client::ask`], but the node answers without asking the leader, so the answer may be outdated. This ignores
    /// the client's view.
    #[doc(hidden)]
    pub async fn peek<T: Within<Answer>>(&self, ask: Ask<T>) -> Result<T, Failure> {
        typed(Box::pin(self.proxy.peek(ask.query, self.deadline())).await?)
    }

    /// Here and in the other calls, the proxy's future is boxed: it is large, and the future of an operation by path
    /// would contain it several times.
    async fn query(&self, query: Query) -> Result<Answer, Failure> {
        match &self.view {
            Some(view) => Box::pin(view.query(query, self.deadline())).await,
            None => Box::pin(self.proxy.query(query, self.deadline())).await,
        }
    }

    #[doc(hidden)]
    pub async fn run(&self, command: Command) -> Result<(), Failure> {
        self.submit(command, Bytes::new()).await.map(drop)
    }

    #[doc(hidden)]
    pub async fn execute<T: Within<Reply>>(&self, command: Command, body: Bytes) -> Result<T, Failure> {
        typed(self.submit(command, body).await?)
    }

    #[doc(hidden)]
    pub async fn submit(&self, command: Command, body: Bytes) -> Result<Reply, Failure> {
        match Box::pin(self.proxy.submit(self.credentials, command, body, self.deadline())).await {
            // A command reads no stored data. So the response was unreadable, and the outcome is unknown.
            Err(Failure::Damaged(_)) => Err(Failure::Unknown),
            reply => reply,
        }
    }

    #[doc(hidden)]
    pub async fn resolve(&self, path: &TreePath) -> Result<Attributes, Failure> {
        if self.root == Ino::ROOT {
            return self.ask(ask::resolve(path.as_bytes())).await;
        }
        // The query `resolve` always begins at `Ino::ROOT`. A snapshot does not change between these lookups.
        let mut found = self.ask(ask::attributes(self.root)).await?;
        for part in path.as_bytes().split(|byte| *byte == b'/').filter(|part| !part.is_empty()) {
            let name = Name::new(part).or(Err(Refusal::Invalid))?;
            found = self.ask(ask::lookup(found.ino, name)).await?;
        }
        Ok(found)
    }

    /// A part of a file, from the view if this client has one.
    #[doc(hidden)]
    pub async fn bytes(&self, ino: Ino, offset: u64, length: u32) -> Result<Bytes, Failure> {
        match &self.view {
            Some(view) => view.read(ino, offset, length, self.deadline()).await,
            None => self.proxy.read(ino, offset, length, self.deadline()).await,
        }
    }

    #[doc(hidden)]
    pub async fn find(&self, path: &TreePath) -> Result<Option<Attributes>, Failure> {
        match self.resolve(path).await {
            Err(Failure::Refused(Refusal::NoSuchName)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Make a call on the inode at a path. If that inode is deleted first, repeat the call with the inode that has
    /// replaced it.
    #[doc(hidden)]
    pub async fn on_file<T, F>(&self, path: &TreePath, call: impl Fn(Attributes) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let deadline = self.deadline();
        loop {
            let file = self.resolve(path).await?;
            match call(file).await {
                Err(Failure::Refused(Refusal::NoSuchInode)) if Instant::now() < deadline => {}
                result => return result,
            }
        }
    }

    /// The directory and the name of a path that is to be created or removed. Not for a client whose
    /// [`root`](Client::root) is in a snapshot.
    pub(crate) async fn locate(&self, path: &TreePath) -> Result<Location> {
        let (parent, name) = path.parent_and_name()?;
        if parent.is_root() {
            return Ok(Location { parent: Ino::ROOT, name });
        }
        match self.resolve(&parent).await? {
            found if found.kind == FileKind::Directory => Ok(Location { parent: found.ino, name }),
            _ => Err(Failure::from(Refusal::NotDirectory).into()),
        }
    }

    #[doc(hidden)]
    pub async fn xattr(&self, ino: Ino, name: Bytes) -> Result<Option<Bytes>, Failure> {
        match self.ask(ask::xattr(ino, name)).await {
            Err(Failure::Refused(Refusal::NoSuchXattr)) => Ok(None),
            value => value.map(Some),
        }
    }

    #[doc(hidden)]
    pub async fn next_page(&self, pages: &mut Pages) -> Result<Option<Vec<DirectoryEntry>>, Failure> {
        let entries = self.ask(ask::read_directory(pages.directory, pages.after, PAGE_ENTRIES)).await?.entries;
        let Some(last) = entries.last() else { return Ok(None) };
        pages.after = last.cookie;
        Ok(Some(entries))
    }

    /// The entries of a directory, oldest first. Stops after the page that reaches `limit`.
    #[doc(hidden)]
    pub async fn entries(&self, directory: Ino, limit: usize) -> Result<Vec<DirectoryEntry>, Failure> {
        let mut all = Vec::new();
        let mut pages = Pages::of(directory);
        while all.len() < limit {
            let Some(page) = self.next_page(&mut pages).await? else { break };
            all.extend(page);
        }
        Ok(all)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}
