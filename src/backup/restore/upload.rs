//! Creates the members of archives below a hidden directory, many at a time.
//!
//! The names that were created are kept in memory. So members may come in any order, and the nodes are never asked for
//! a path: no name in an archive can lead anywhere else. Each member is a [task](super::tasks). These rules order them:
//!
//! 1. A task waits until the inodes that it needs exist: its directory, and the file to which it links or writes.
//! 2. A file gets its times after its data.
//! 3. A name is removed after all earlier tasks on its inode have ended, and is used again by the task that has removed
//!    it.
//! 4. Directories get their attributes after the last archive. Before that, these would be inherited, and the times
//!    would change.
//! 5. The real deadlines come last of all, because nothing may expire during the upload.

use super::steps::{self, EPHEMERAL, StepSender};
use super::tasks::{Failed, Tasks, shortened};
use crate::archive::{Item, ListedName, Member, MemberKind};
use crate::client::{own_credentials, remove_entry};
use crate::fs::syntax::Virtual;
use crate::fs::*;
use crate::limits::{EXCHANGED_NAME_BYTES, PATH_BYTES_MAX};
use crate::proxy::{Failure, ask};
use bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::SetOnce;
use tokio_util::task::TaskTracker;

pub const TOO_MANY_NAMES: &str =
    "too many names are directly in the target and in what replaces it; restore it into a new directory";
pub const ABOVE_QUOTA: &str =
    "it holds more than a quota above it allows; raise that (see `keelfs quota`), or restore elsewhere";
const TOO_DEEP: &str =
    "the directories that the archive lacks for it have a path of more than 4095 bytes; pack them too";

/// The number of an inode, once it was created.
type Created = Arc<SetOnce<Ino>>;

/// The attributes of an inode.
#[derive(Clone, Default)]
pub struct SavedAttributes {
    pub changes: AttributeChanges,
    pub xattrs: Vec<(Bytes, Bytes)>,
}

/// What the saved directory gets only when it is visible.
pub struct Top {
    pub quota: Quota,
    pub expiry: Option<ExpiryChange>,
    pub mtime: Option<TimeChange>,
}

/// More than this would be refused at the end.
#[derive(Clone, Copy)]
pub struct Headroom {
    /// Of the names directly in the target, as `fs::exchange` counts them.
    pub name_bytes: usize,
    pub files: u64,
    pub bytes: u64,
}

pub struct Upload {
    steps: StepSender,
    tasks: Tasks,
    /// The first one is the hidden directory. Those that were removed stay here, as in `files`.
    directories: Vec<Directory>,
    files: Vec<File>,
    /// The file whose data is being read.
    open: Option<OpenFile>,
    headroom: Option<Headroom>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Child {
    Directory(usize),
    /// Anything else.
    File(usize),
}

struct Directory {
    ino: Created,
    /// Only for messages.
    path: Vec<u8>,
    entries: HashMap<Box<[u8]>, Child>,
    metadata: SavedAttributes,
}

struct File {
    ino: Created,
    last_task: u64,
    bytes: u64,
    expiry: Option<ExpiryChange>,
}

struct OpenFile {
    file: usize,
    path: Vec<u8>,
    metadata: SavedAttributes,
    writes: TaskTracker,
}

/// A name that a task is about to create.
struct NewName {
    parent: Created,
    name: Name,
    /// A file still has it.
    is_taken: bool,
}

impl SavedAttributes {
    /// Of a directory that the archive does not describe.
    pub fn of_new_directory() -> SavedAttributes {
        let Credentials { uid, gid } = own_credentials();
        let changes =
            AttributeChanges { mode: Some(0o755), uid: Some(uid), gid: Some(gid), ..AttributeChanges::default() };
        SavedAttributes { changes, xattrs: Vec::new() }
    }

    fn of(member: &Member) -> SavedAttributes {
        let (mode, uid, gid) = (Some(member.mode), Some(member.uid), Some(member.gid));
        let (atime, mtime) = (Some(TimeChange::To(member.atime)), Some(TimeChange::To(member.mtime)));
        SavedAttributes {
            changes: AttributeChanges { mode, uid, gid, size: None, atime, mtime },
            xattrs: member.xattrs.clone(),
        }
    }

    pub async fn apply(&self, steps: &StepSender, ino: Ino) -> Result<(), Failure> {
        steps.set_attributes(ino, self.changes).await?;
        steps.set_xattrs(ino, &self.xattrs).await
    }
}

impl NewName {
    async fn cleared(self, steps: &StepSender) -> Result<Location, Failure> {
        let location = Location { parent: *self.parent.wait().await, name: self.name };
        if self.is_taken {
            steps.unlink(location.clone()).await?;
        }
        Ok(location)
    }
}

impl Upload {
    /// `metadata`: what the hidden directory gets unless an archive describes it.
    pub fn new(steps: StepSender, hidden: Ino, metadata: SavedAttributes, headroom: Option<Headroom>) -> Upload {
        let top =
            Directory { ino: Arc::new(SetOnce::from(hidden)), path: Vec::new(), entries: HashMap::new(), metadata };
        Upload { steps, tasks: Tasks::default(), directories: vec![top], files: Vec::new(), open: None, headroom }
    }

    pub async fn add(&mut self, item: Item) -> Result<(), Failed> {
        let (member, data) = match item {
            Item::Data { offset, bytes } => return self.write(offset, bytes).await,
            Item::Member(member, data) => (member, data),
        };
        self.close_file().await?;
        let node = match &member.kind {
            MemberKind::Directory { names } => {
                let directory = self.directory(&member.path, true).await?;
                self.directories[directory].metadata = SavedAttributes::of(&member);
                return self.keep_only(directory, names.as_deref()).await;
            }
            MemberKind::Link { to } => return self.link(&member.path, to).await,
            MemberKind::File(_) => NewNode::File,
            MemberKind::Symlink { target } => NewNode::Symlink { target: target.clone().into() },
            MemberKind::Fifo => NewNode::Fifo,
            MemberKind::CharDevice { rdev } => NewNode::CharDevice { rdev: *rdev },
            MemberKind::BlockDevice { rdev } => NewNode::BlockDevice { rdev: *rdev },
        };
        self.make(member, node, data).await
    }

    /// Add an inode of a snapshot, which has no deadline unless it is a directory.
    pub async fn share(
        &mut self,
        path: Vec<u8>,
        source: Attributes,
        node: NewNode,
        metadata: SavedAttributes,
    ) -> Result<(), Failed> {
        if node == NewNode::Directory {
            let directory = self.directory(&path, true).await?;
            self.directories[directory].metadata = metadata;
            return Ok(());
        }
        let (file, ino) = (self.files.len(), Created::default());
        self.files.push(File { ino: ino.clone(), last_task: 0, bytes: source.allocated, expiry: None });
        let (new_name, steps) = (self.name_file(&path, file).await?, self.steps.clone());
        let length = metadata.xattrs.iter().map(|(_, value)| value.len()).sum();
        let task = async move {
            let made = steps.make(new_name.cleared(&steps).await?, node, metadata.changes, Bytes::new()).await?.ino;
            let _ = ino.set(made);
            steps.share(&source, made).await?;
            steps.set_xattrs(made, &metadata.xattrs).await
        };
        self.files[file].last_task = self.tasks.start(path, length, task).await?;
        Ok(())
    }

    /// Add another name of a file in the live tree.
    pub async fn link_to_live(&mut self, path: &[u8], ino: Ino, bytes: u64) -> Result<(), Failed> {
        self.files.push(File { ino: Arc::new(SetOnce::from(ino)), last_task: 0, bytes, expiry: None });
        self.add_name(path, self.files.len() - 1).await
    }

    /// Wait until everything is created. The next archive then changes the tree.
    pub async fn end_archive(&mut self) -> Result<(), Failed> {
        self.close_file().await?;
        self.tasks.wait_for_all().await
    }

    /// After the last archive: how many files will be deleted again at once.
    pub fn expired_files(&self) -> usize {
        let (mut left, mut expired) = (vec![Child::Directory(0)], 0);
        while let Some(child) = left.pop() {
            match child {
                Child::Directory(directory) => left.extend(self.directories[directory].entries.values()),
                Child::File(file) => expired += usize::from(steps::has_passed(self.files[file].expiry)),
            }
        }
        expired
    }

    /// After the last archive: give the directories their attributes, and let files expire as they would have.
    pub async fn finish(mut self) -> Result<Top, Failed> {
        let (mut left, mut deadlines) = (vec![0], HashMap::new());
        let SavedAttributes { changes: AttributeChanges { mtime, .. }, xattrs: ref mut top } =
            self.directories[0].metadata;
        let (quota, expiry) = (steps::quota(top).map_err(invalid(b""))?, steps::expiry(top).map_err(invalid(b""))?);
        top.retain(|(name, _)| !steps::is_virtual(name, Virtual::Quota) && !steps::is_virtual(name, Virtual::Expires));
        while let Some(at) = left.pop() {
            let Directory { ino, path, entries, metadata } = &mut self.directories[at];
            let (ino, metadata, steps) = (*ino.wait().await, std::mem::take(metadata), self.steps.clone());
            deadlines.extend(steps::expiry(&metadata.xattrs).map_err(invalid(path))?.map(|expiry| (ino, expiry)));
            let mut ephemeral = Vec::new();
            for (name, entry) in entries.iter() {
                match *entry {
                    Child::File(file) if self.files[file].expiry == EPHEMERAL => ephemeral.extend(Name::new(name)),
                    Child::Directory(below) => left.push(below),
                    Child::File(file) => {
                        deadlines.extend(self.files[file].ino.get().copied().zip(self.files[file].expiry))
                    }
                }
            }
            let task = async move {
                for name in ephemeral {
                    steps.unlink(Location { parent: ino, name }).await?;
                }
                metadata.apply(&steps, ino).await
            };
            self.tasks.start(path.clone(), 0, task).await?;
        }
        self.tasks.wait_for_all().await?;
        for (ino, expiry) in deadlines {
            let steps = self.steps.clone();
            self.tasks
                .start(Vec::new(), 0, async move { steps.submit(Command::SetExpiry { ino, expiry }).await })
                .await?;
        }
        self.tasks.wait_for_all().await?;
        Ok(Top { quota, expiry, mtime })
    }

    // --- files

    /// `data`: all of a file's content; `None`: it follows.
    async fn make(&mut self, member: Member, node: NewNode, data: Option<Bytes>) -> Result<(), Failed> {
        let (file, ino, mut metadata) = (self.files.len(), Created::default(), SavedAttributes::of(&member));
        let Member { path, kind, .. } = member;
        let expiry = steps::expiry(&metadata.xattrs).map_err(invalid(&path))?;
        let mut bytes = 0;
        if let MemberKind::File(content) = kind {
            bytes = content.data().iter().map(|data| data.length).sum();
            if data.is_none() {
                let later = SavedAttributes { changes: metadata.changes, xattrs: std::mem::take(&mut metadata.xattrs) };
                self.open = Some(OpenFile { file, path: path.clone(), metadata: later, writes: TaskTracker::new() });
                metadata.changes.size = Some(content.size);
            }
        }
        self.files.push(File { ino: ino.clone(), last_task: 0, bytes, expiry });
        let (new_name, steps, data) =
            (self.name_file(&path, file).await?, self.steps.clone(), data.unwrap_or_default());
        let length = data.len() + metadata.xattrs.iter().map(|(_, value)| value.len()).sum::<usize>();
        let task = async move {
            let at = new_name.cleared(&steps).await?;
            let made = match expiry {
                Some(_) => steps.make_expiring(at, node, metadata.changes, data).await?,
                None => steps.make(at, node, metadata.changes, data).await?.ino,
            };
            let _ = ino.set(made);
            steps.set_xattrs(made, &metadata.xattrs).await
        };
        self.files[file].last_task = self.tasks.start(path, length, task).await?;
        Ok(())
    }

    async fn write(&mut self, offset: u64, data: Bytes) -> Result<(), Failed> {
        let Some(OpenFile { file, path, writes, .. }) = &self.open else { return Ok(()) };
        let (ino, steps, length) = (self.files[*file].ino.clone(), self.steps.clone(), data.len());
        let task = writes.track_future(async move { steps.write(*ino.wait().await, offset, data).await });
        self.tasks.start(path.clone(), length, task).await.map(drop)
    }

    async fn close_file(&mut self) -> Result<(), Failed> {
        let Some(OpenFile { file, path, metadata, writes }) = self.open.take() else { return Ok(()) };
        let (ino, steps) = (self.files[file].ino.clone(), self.steps.clone());
        writes.close();
        let task = async move {
            writes.wait().await;
            metadata.apply(&steps, *ino.wait().await).await
        };
        self.files[file].last_task = self.tasks.start(path, 0, task).await?;
        Ok(())
    }

    pub async fn link(&mut self, path: &[u8], to: &[u8]) -> Result<(), Failed> {
        let Some(Child::File(file)) = self.find(to) else { return Err(Failed::link(path, to)) };
        // tar writes a file that it was given twice as a link to itself.
        if self.find(path) == Some(Child::File(file)) {
            return Ok(());
        }
        if to.strip_prefix(path).is_some_and(|rest| rest.starts_with(b"/")) {
            return Err(Failed::because(path, "it is a link to a file in the directory that it replaces"));
        }
        self.add_name(path, file).await
    }

    async fn add_name(&mut self, path: &[u8], file: usize) -> Result<(), Failed> {
        let (new_name, ino, steps) =
            (self.name_file(path, file).await?, self.files[file].ino.clone(), self.steps.clone());
        let task = async move { steps.link(*ino.wait().await, new_name.cleared(&steps).await?).await };
        self.files[file].last_task = self.tasks.start(path.into(), 0, task).await?;
        Ok(())
    }

    // --- names

    fn find(&self, path: &[u8]) -> Option<Child> {
        path.split(|byte| *byte == b'/').try_fold(Child::Directory(0), |at, name| match at {
            Child::Directory(directory) => self.directories[directory].entries.get(name).copied(),
            Child::File(_) => None,
        })
    }

    async fn name_file(&mut self, path: &[u8], file: usize) -> Result<NewName, Failed> {
        let above = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
        let parent = self.directory(&path[..above], false).await?;
        self.name(parent, path, Child::File(file)).await
    }

    /// The directory at this path. It is created, with those above it. `replaces`: even if a file has that path.
    async fn directory(&mut self, path: &[u8], replaces: bool) -> Result<usize, Failed> {
        let (mut at, mut end) = (0, 0);
        for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            end += usize::from(end > 0) + name.len();
            at = match self.directories[at].entries.get(name) {
                Some(Child::Directory(below)) => *below,
                Some(Child::File(_)) if !replaces || end < path.len() => {
                    return Err(Failed::because(
                        &path[..end],
                        "it is a file or a symbolic link, and the archive has names below it",
                    ));
                }
                _ if path.len() - end > PATH_BYTES_MAX => return Err(Failed::because(path, TOO_DEEP)),
                _ => self.make_directory(at, &path[..end]).await?,
            };
        }
        Ok(at)
    }

    async fn make_directory(&mut self, parent: usize, path: &[u8]) -> Result<usize, Failed> {
        let (directory, ino, metadata) =
            (self.directories.len(), Created::default(), SavedAttributes::of_new_directory());
        self.directories.push(Directory { ino: ino.clone(), path: shortened(path), entries: HashMap::new(), metadata });
        let (new_name, steps) = (self.name(parent, path, Child::Directory(directory)).await?, self.steps.clone());
        let task = async move {
            let made = steps
                .make(new_name.cleared(&steps).await?, NewNode::Directory, AttributeChanges::default(), Bytes::new())
                .await?;
            let _ = ino.set(made.ino);
            Ok(())
        };
        self.tasks.start(path.into(), 0, task).await?;
        Ok(directory)
    }

    /// Give the last name of this path to an entry.
    async fn name(&mut self, parent: usize, path: &[u8], entry: Child) -> Result<NewName, Failed> {
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let valid = Name::new(name).map_err(|_| Failed::because(path, "the top of an archive must be a directory"))?;
        let old = self.directories[parent].entries.insert(name.into(), entry);
        if old.is_some() {
            self.headroom = None;
        }
        self.spend(parent, name, entry).map_err(|why| Failed::because(path, why))?;
        self.vacate(parent, valid, old).await
    }

    /// Wait until the old entry of a name may be removed. A directory is removed here, with its content.
    async fn vacate(&mut self, parent: usize, name: Name, old: Option<Child>) -> Result<NewName, Failed> {
        let parent = self.directories[parent].ino.clone();
        match old {
            None => {}
            Some(Child::File(file)) => self.tasks.wait_for(self.files[file].last_task).await?,
            Some(Child::Directory(directory)) => {
                self.tasks.wait_for_all().await?;
                let (Directory { ino, path, .. }, client) = (&self.directories[directory], &self.steps.client);
                let removed = async {
                    let entry = DirectoryEntry {
                        name: name.clone(),
                        cookie: 0,
                        attributes: client.ask(ask::attributes(*ino.wait().await)).await?,
                    };
                    remove_entry(client, *parent.wait().await, &entry).await
                };
                removed.await.map_err(|failure| Failed { path: path.clone(), why: failure.into() })?;
            }
        }
        Ok(NewName { parent, name, is_taken: matches!(old, Some(Child::File(_))) })
    }

    /// An increment lists the names of a directory. All others were deleted.
    async fn keep_only(&mut self, directory: usize, names: Option<&[ListedName]>) -> Result<(), Failed> {
        let Some(names) = names else { return Ok(()) };
        let kept: HashSet<&[u8]> = names.iter().map(|listed| &listed.name[..]).collect();
        let deleted: Vec<_> =
            self.directories[directory].entries.extract_if(|name, _| !kept.contains(&name[..])).collect();
        for (name, old) in deleted.into_iter().filter_map(|(name, old)| Some((Name::new(&name).ok()?, old))) {
            let (new_name, steps) = (self.vacate(directory, name, Some(old)).await?, self.steps.clone());
            let path = self.directories[directory].path.clone();
            self.tasks.start(path, 0, async move { new_name.cleared(&steps).await.map(drop) }).await?;
        }
        Ok(())
    }

    fn spend(&mut self, parent: usize, name: &[u8], entry: Child) -> Result<(), &'static str> {
        let Some(Headroom { name_bytes, files, bytes }) = &mut self.headroom else { return Ok(()) };
        if parent == 0 {
            *name_bytes = name_bytes.checked_sub(name.len() + EXCHANGED_NAME_BYTES).ok_or(TOO_MANY_NAMES)?;
        }
        if let Child::File(file) = entry {
            *bytes = bytes.checked_sub(self.files[file].bytes).ok_or(ABOVE_QUOTA)?;
        }
        *files = files.checked_sub(1).ok_or(ABOVE_QUOTA)?;
        Ok(())
    }
}

fn invalid(path: &[u8]) -> impl Fn(Refusal) -> Failed + '_ {
    |_| Failed::because(path, "its expiry or its quota is invalid")
}
