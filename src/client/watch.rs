//! Watches what changes at or below a path.
//!
//! Each node keeps the events of the latest log entries in memory. A watcher only remembers a log index, and asks for
//! the events after it. So any node can answer, and no event is lost or repeated if a node fails.

use super::calls::{Client, Pages};
use super::error::{Error, ErrorKind, Result};
use super::path::TreePath;
use super::view::view_error;
use bytes::Bytes;
use keelfs_base::limits::{INITIAL_EVENT_BYTES, INITIAL_EVENTS_BYTES_MAX, PATH_BYTES_MAX};
use keelfs_fs::{Attributes, FileKind, LogIndex, Refusal, SNAPSHOTS_NAME, SessionId};
use keelfs_proxy::{Events, Failure, Gap, View};
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The index of its log entry. The events of one step, such as a transaction, have the same index.
    pub index: u64,
    /// What has happened.
    pub kind: EventKind,
    /// The path from the root of the tree, as it was at the time of the change.
    pub path: PathBuf,
    /// The version of the file after the change. 0 for [`EventKind::Remove`] and [`EventKind::Rescan`].
    pub version: u64,
}

/// What has happened at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// A file or a directory has got this name: it is new, was linked, or was moved here from outside the watched path.
    Create,
    /// The contents have changed.
    Write,
    /// A writer has finished: it has closed the file, or has replaced the contents in one step.
    Close,
    /// Mode, owner, times, expiry or extended attributes have changed.
    Attributes,
    /// It was moved here, with all that is below it, and has replaced what was here.
    Rename {
        /// Its former path.
        from: PathBuf,
    },
    /// It was removed, has expired, or was moved out of the watched path.
    Remove,
    /// Anything at or below the path may have changed: read it again.
    Rescan,
}

/// Where a watcher begins. By default, it gets the changes from now on.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchOptions {
    start: Start,
}

#[derive(Clone, Copy, Debug, Default)]
enum Start {
    #[default]
    Now,
    Since(u64),
    Initial,
}

impl WatchOptions {
    /// The defaults.
    pub fn new() -> WatchOptions {
        WatchOptions::default()
    }

    /// Begin after the entry with this index.
    pub fn since(self, index: u64) -> WatchOptions {
        WatchOptions { start: Start::Since(index) }
    }

    /// Begin with an [`EventKind::Create`] for all that exists now. If these events would take more than 1 GiB of
    /// memory, [`Client::watch`] fails. This replaces [`WatchOptions::since`].
    pub fn initial(self) -> WatchOptions {
        WatchOptions { start: Start::Initial }
    }
}

/// The events at or below a path: in order, complete and never repeated, also if nodes fail.
///
/// The cluster keeps nothing for it, so it may be dropped at any time.
#[derive(Debug)]
pub struct Watcher {
    client: Client,
    path: TreePath,
    /// `path` as the nodes expect it: the root is the empty string instead of `/`.
    wire_path: Bytes,
    /// The last log entry whose events have been fetched.
    through: LogIndex,
    /// The events of [`WatchOptions::initial`], until they are returned.
    initial: Vec<Event>,
}

impl Client {
    /// Watch a path, which need not exist. Every change that begins after this call has returned is reported.
    ///
    /// A path that can get no events is an error, such as one that leads through a symbolic link.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// use keelfs_client::{EventKind, WatchOptions};
    ///
    /// let mut watcher = client.watch("/", WatchOptions::new()).await?;
    /// client.create_dir("/inbox").await?;
    /// let events = watcher.next().await?;
    /// assert_eq!(events[0].kind, EventKind::Create);
    /// assert_eq!(events[0].path.to_str(), Some("/inbox"));
    /// # Ok(()) }) }
    /// ```
    pub async fn watch(&self, path: impl AsRef<Path>, options: WatchOptions) -> Result<Watcher> {
        TreePath::with(path.as_ref(), "watch", |path| self.begin_watch(path, options.start)).await
    }

    async fn begin_watch(&self, path: TreePath, start: Start) -> Result<Watcher> {
        if path.as_bytes().len() > PATH_BYTES_MAX {
            return Err(Error::new(ErrorKind::InvalidInput, format!("its path has more than {PATH_BYTES_MAX} bytes")));
        }
        self.check_watchable(&path).await?;
        let wire_path = if path.is_root() { Bytes::new() } else { Bytes::copy_from_slice(path.as_bytes()) };

        let (through, initial) = match start {
            Start::Now => (self.events(&wire_path, None).await?.through, Vec::new()),
            Start::Since(index) => (LogIndex(index), Vec::new()),
            Start::Initial => {
                // The listing must be the tree as of exactly one entry.
                let path = &path;
                let list = |client: Client, view: Arc<View>| async move {
                    let events = client.initial_events(path, view.at()).await?;
                    Ok((view.at(), events))
                };
                self.at_one_moment(list).await?
            }
        };
        Ok(Watcher { client: self.clone(), path, wire_path, through, initial })
    }

    /// Fail unless a file is at this path, or can be created there.
    async fn check_watchable(&self, path: &TreePath) -> Result {
        let is_in_snapshot = path.as_ref().iter().any(|name| name.as_bytes() == SNAPSHOTS_NAME);
        match self.find(path).await {
            Ok(None) if is_in_snapshot => {
                Err(Error::new(ErrorKind::InvalidInput, "snapshots have no events; watch the file's ordinary path"))
            }
            Ok(_) => Ok(()),
            // The nodes follow no links, so a link in place of a directory gives this refusal too.
            Err(Failure::Refused(Refusal::NotDirectory)) => {
                let real = self.real_directory(path).await?;
                let why = if real == *path {
                    "a name above it is not a directory".into()
                } else {
                    format!("it leads through a symbolic link, and events do not follow links; watch {real}")
                };
                Err(Error::new(ErrorKind::NotADirectory, why))
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Without `after`, the answer has no events, and only tells the index of the newest entry.
    async fn events(&self, wire_path: &Bytes, after: Option<LogIndex>) -> Result<Events> {
        // No session has the id 0, so no events are left out.
        let except = SessionId(0);
        match Box::pin(self.proxy.nodes().events(wire_path, after, except, self.deadline())).await {
            Ok(Ok(events)) => Ok(events),
            Ok(Err(Gap::Gone { oldest: LogIndex(oldest) })) => Err(Error::new(
                ErrorKind::HistoryGone { oldest },
                format!(
                    "the nodes have only the events after entry {oldest}; list the files again, and watch from there"
                ),
            )),
            Ok(Err(Gap::Future { newest: LogIndex(newest) })) => Err(Error::new(
                ErrorKind::InvalidInput,
                format!("the log ends at entry {newest}; is the index of another cluster?"),
            )),
            Err(failure) => Err(self.name_old_nodes(failure.into()).await),
        }
    }

    /// A `Create` event with this index for each name at and below `top`. Each directory comes before its entries,
    /// which are sorted by name.
    async fn initial_events(&self, top: &TreePath, index: LogIndex) -> Result<Vec<Event>> {
        let mut stack: Vec<(TreePath, Attributes)> = match self.resolve(top).await {
            // The watched path need not exist.
            Err(Failure::Refused(Refusal::NoSuchName | Refusal::NotDirectory)) => Vec::new(),
            found => vec![(top.clone(), found.map_err(view_error)?)],
        };
        let mut events = Vec::new();
        let mut memory_bytes = 0;
        while let Some((path, found)) = stack.pop() {
            events.push(Event {
                index: index.0,
                kind: EventKind::Create,
                path: path.as_ref().into(),
                version: found.version.0,
            });
            if found.kind != FileKind::Directory {
                continue;
            }

            let first_entry = stack.len();
            let mut pages = Pages::of(found.ino);
            while let Some(page) = self.next_page(&mut pages).await.map_err(view_error)? {
                for entry in page {
                    let entry_path = path.join(entry.name.as_bytes());
                    memory_bytes += entry_path.as_bytes().len() + INITIAL_EVENT_BYTES;
                    if memory_bytes > INITIAL_EVENTS_BYTES_MAX {
                        let why = "its listing takes more than 1 GiB; watch the directories in it one by one";
                        return Err(Error::new(ErrorKind::InvalidInput, why));
                    }
                    stack.push((entry_path, entry.attributes));
                }
            }
            // The stack returns its last item first.
            stack[first_entry..].sort_by(|(one, _), (other, _)| other.as_bytes().cmp(one.as_bytes()));
        }
        Ok(events)
    }
}

impl EventKind {
    /// The word that the command line prints, and the former path after a rename.
    #[doc(hidden)]
    pub fn word_and_former_path(&self) -> (&'static str, Option<&PathBuf>) {
        match self {
            EventKind::Create => ("create", None),
            EventKind::Write => ("write", None),
            EventKind::Close => ("close", None),
            EventKind::Attributes => ("attributes", None),
            EventKind::Rename { from } => ("rename", Some(from)),
            EventKind::Remove => ("remove", None),
            EventKind::Rescan => ("rescan", None),
        }
    }
}

impl Watcher {
    #[doc(hidden)]
    pub fn rescan(&self, path: &TreePath) -> Event {
        Event { index: self.index(), kind: EventKind::Rescan, path: path.as_ref().into(), version: 0 }
    }

    /// Wait for the next events. The result has at least one event, and never only a part of the events of a log entry.
    /// A read that begins afterwards sees at least these changes.
    ///
    /// Nothing is lost if the future is dropped, or after [`ErrorKind::Unavailable`]: call it again.
    pub async fn next(&mut self) -> Result<Vec<Event>> {
        let mut events = self.take_initial();
        while events.is_empty() {
            events = self.poll().await?;
        }
        Ok(events)
    }

    /// The index of the last log entry whose events have been returned. Before the first call of [`Watcher::next`], it
    /// is the index after which the watcher begins, even if the events of [`WatchOptions::initial`], which have that
    /// index, are still to be returned.
    pub fn index(&self) -> u64 {
        self.through.0
    }

    #[doc(hidden)]
    pub fn take_initial(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.initial)
    }

    /// Send one request. If nothing changes, it returns without events after a second or two.
    async fn poll(&mut self) -> Result<Vec<Event>> {
        let found = self.client.events(&self.wire_path, Some(self.through)).await;
        let Events { events, through } = found.map_err(|error| error.during("watch", &self.path))?;
        self.through = through;
        Ok(events.into_iter().map(|event| self.convert(event)).collect())
    }

    fn convert(&self, event: keelfs_fs::Event) -> Event {
        // The paths from a node are relative to the watched path. They begin with a slash, or are empty.
        let whole = |relative: &[u8]| match [&self.wire_path, relative].concat() {
            path if path.is_empty() => PathBuf::from("/"),
            path => OsString::from_vec(path).into(),
        };
        let (kind, version) = match event.kind {
            keelfs_fs::EventKind::Create => (EventKind::Create, event.version.0),
            keelfs_fs::EventKind::Write => (EventKind::Write, event.version.0),
            keelfs_fs::EventKind::Close => (EventKind::Close, event.version.0),
            keelfs_fs::EventKind::Attributes => (EventKind::Attributes, event.version.0),
            keelfs_fs::EventKind::Rename { from } => (EventKind::Rename { from: whole(&from.path) }, event.version.0),
            keelfs_fs::EventKind::Remove => (EventKind::Remove, 0),
            keelfs_fs::EventKind::Rescan => (EventKind::Rescan, 0),
        };
        Event { index: event.index.0, kind, path: whole(&event.site.path), version }
    }
}
