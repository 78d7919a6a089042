//! Builds the restored tree below a hidden directory, with many commands in flight.
//!
//! The tree comes from archives or from a snapshot. After the upload, one command makes it visible at the *target* of
//! the restore. If the target exists, the hidden directory is inside it, and otherwise beside it.
//!
//! An archive has a *member* for each name, and each member becomes a [task](super::tasks) that sends its commands. For
//! example, an archive has the directory `d`, and then the file `d/f`. Both tasks start at once, but the second one
//! waits until the first has learned the inode number of `d`.
//!
//! The upload keeps all names that it has created in memory, and resolves paths only there. So members may come in any
//! order, and no path in an archive can lead out of the hidden directory. A later member may replace an earlier name,
//! and an incremental backup may delete names. These rules order the tasks:
//!
//! 1. A task waits until the inodes that it needs exist: its directory, and the file to which it links or writes.
//! 2. A file gets its times after its data, because writing changes them.
//! 3. The name of a file is removed only after all earlier tasks on that file have ended. If a new inode gets the name,
//!    one task does both: it removes the old name, and then creates the new one.
//! 4. Directories get their attributes after the last archive. If they had them earlier, new entries would inherit
//!    default access lists and expiries, and would change the directory's times.
//! 5. The saved deadlines are set last of all, because nothing may expire during the upload.

use super::steps::{self, EPHEMERAL, StepSender};
use super::tasks::{Failed, Tasks, shortened};
use crate::archive::{Item, ListedName, Member, MemberKind};
use crate::client::{Client, own_credentials, remove_entry};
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

/// The position of the hidden directory in [`Upload::directories`].
const TOP: usize = 0;

/// The number of an inode that may not exist yet. The task that creates the inode sets it, and other tasks wait for it.
type Created = Arc<SetOnce<Ino>>;

/// The attributes that a restored inode gets.
#[derive(Clone, Default)]
pub struct SavedAttributes {
    /// The mode, the owner and the times.
    pub changes: AttributeChanges,
    pub xattrs: Vec<(Bytes, Bytes)>,
}

/// Those attributes of the tree's top directory that the caller gives to the target when the tree becomes visible.
pub struct Top {
    pub quota: Quota,
    pub expiry: Option<ExpiryChange>,
    pub mtime: Option<TimeChange>,
}

/// How much more an upload may create. With more, the command that makes the tree visible would be refused.
#[derive(Clone, Copy)]
pub struct Headroom {
    /// The total size of the names directly in the target, which one log entry must move. Each name counts for its
    /// length plus [`EXCHANGED_NAME_BYTES`].
    pub name_bytes: usize,
    /// The room in the quota of files. Each new name counts as one.
    pub files: u64,
    /// The room in the quota of bytes. Quotas count a file with hard links once for each name.
    pub bytes: u64,
}

/// Fills the hidden directory. Call [`Upload::add`] for each item, [`Upload::end_archive`] after each archive, and
/// [`Upload::finish`] after the last one.
pub struct Upload {
    /// Sends the commands that create and change the inodes.
    steps: StepSender,
    tasks: Tasks,
    /// All directories so far, including those that were removed again. The first one is the hidden directory.
    directories: Vec<Directory>,
    /// All other inodes so far, including those that were removed again.
    files: Vec<File>,
    open: Option<OpenFile>,
    /// `None`: the limits are checked only when the tree becomes visible.
    headroom: Option<Headroom>,
}

/// What a name refers to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Child {
    /// A position in [`Upload::directories`].
    Directory(usize),
    /// A position in [`Upload::files`].
    File(usize),
}

struct Directory {
    ino: Created,
    /// Only for messages.
    path: Vec<u8>,
    entries: HashMap<Box<[u8]>, Child>,
    /// What the directory gets after the last archive.
    metadata: SavedAttributes,
}

/// Any inode that is no directory.
struct File {
    ino: Created,
    /// The number of the newest task that creates, completes or links this inode. It is set as soon as the first such
    /// task has started. For rule 3, waiting for this task is enough: [`Tasks::wait_for`] waits for all earlier tasks
    /// too.
    last_task: u64,
    /// The size of its data, which counts for quotas.
    bytes: u64,
    expiry: Option<ExpiryChange>,
}

/// The file whose data is being read from the archive.
struct OpenFile {
    /// A position in [`Upload::files`].
    file: usize,
    path: Vec<u8>,
    /// What the file gets after its data.
    metadata: SavedAttributes,
    /// The tasks that write its data.
    writes: TaskTracker,
}

/// A name that a task is about to create.
struct NewName {
    parent: Created,
    name: Name,
    /// An earlier file still has the name in the cluster, so the task must unlink that file first.
    needs_unlink: bool,
}

impl SavedAttributes {
    /// The attributes for a directory that the archive does not describe.
    pub fn of_new_directory() -> SavedAttributes {
        let Credentials { uid, gid } = own_credentials();
        let changes =
            AttributeChanges { mode: Some(0o755), uid: Some(uid), gid: Some(gid), ..AttributeChanges::default() };
        SavedAttributes { changes, xattrs: Vec::new() }
    }

    fn of(member: &Member) -> SavedAttributes {
        let changes = AttributeChanges {
            mode: Some(member.mode),
            uid: Some(member.uid),
            gid: Some(member.gid),
            size: None,
            atime: Some(TimeChange::To(member.atime)),
            mtime: Some(TimeChange::To(member.mtime)),
        };
        SavedAttributes { changes, xattrs: member.xattrs.clone() }
    }

    /// The memory that the values of the extended attributes take.
    fn xattr_bytes(&self) -> usize {
        self.xattrs.iter().map(|(_, value)| value.len()).sum()
    }

    pub async fn apply(&self, steps: &StepSender, ino: Ino) -> Result<(), Failure> {
        steps.set_attributes(ino, self.changes).await?;
        steps.set_xattrs(ino, &self.xattrs).await
    }
}

impl NewName {
    /// Wait until the directory exists, and remove the file that still has the name. Returns the name, now free.
    async fn make_free(self, steps: &StepSender) -> Result<Location, Failure> {
        let location = Location { parent: *self.parent.wait().await, name: self.name };
        if self.needs_unlink {
            steps.unlink(location.clone()).await?;
        }
        Ok(location)
    }
}

impl Upload {
    /// `metadata` is what the hidden directory gets unless an archive describes it.
    pub fn new(steps: StepSender, hidden: Ino, metadata: SavedAttributes, headroom: Option<Headroom>) -> Upload {
        let top =
            Directory { ino: Arc::new(SetOnce::from(hidden)), path: Vec::new(), entries: HashMap::new(), metadata };
        Upload { steps, tasks: Tasks::default(), directories: vec![top], files: Vec::new(), open: None, headroom }
    }

    /// Start the tasks for the next item of an archive: a member, or a piece of the last member's data.
    pub async fn add(&mut self, item: Item) -> Result<(), Failed> {
        let (member, data) = match item {
            Item::Data { offset, bytes } => return self.write(offset, bytes).await,
            Item::Member(member, data) => (member, data),
        };
        self.close_file().await?;
        let node = match &member.kind {
            MemberKind::Directory { names } => {
                let directory = self.ensure_directory(&member.path, IfFile::Replace).await?;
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
        self.make_file(member, node, data).await
    }

    /// Add a copy of the inode `source` of a snapshot. The copy shares the data of the source. Unlike a write, sharing
    /// keeps the modification time, so the copy gets its times at its creation, despite rule 2. Snapshots leave out the
    /// files that expire, so a copied file needs no deadline.
    pub async fn share(
        &mut self,
        path: Vec<u8>,
        source: Attributes,
        node: NewNode,
        metadata: SavedAttributes,
    ) -> Result<(), Failed> {
        if node == NewNode::Directory {
            let directory = self.ensure_directory(&path, IfFile::Replace).await?;
            self.directories[directory].metadata = metadata;
            return Ok(());
        }
        let ino = Created::default();
        let file = self.push_file(ino.clone(), source.allocated, None);
        let new_name = self.name_file(&path, file).await?;

        let task_bytes = metadata.xattr_bytes();
        let steps = self.steps.clone();
        let task = async move {
            let at = new_name.make_free(&steps).await?;
            let made = steps.make(at, node, metadata.changes, Bytes::new()).await?.ino;
            let _ = ino.set(made);
            steps.share(&source, made).await?;
            steps.set_xattrs(made, &metadata.xattrs).await
        };
        self.files[file].last_task = self.tasks.start(path, task_bytes, task).await?;
        Ok(())
    }

    /// Add `path` as a hard link to the file `ino` of the live tree. `bytes` is the size of that file's data.
    pub async fn link_to_live(&mut self, path: &[u8], ino: Ino, bytes: u64) -> Result<(), Failed> {
        let file = self.push_file(Arc::new(SetOnce::from(ino)), bytes, None);
        self.add_name(path, file).await
    }

    /// Wait until all members of the current archive are created, so that the next archive can change the tree.
    pub async fn end_archive(&mut self) -> Result<(), Failed> {
        self.close_file().await?;
        self.tasks.wait_for_all().await
    }

    /// After the last archive: how many of the restored files have expired, and so will be deleted again at once.
    pub fn expired_files(&self) -> usize {
        let mut expired = 0;
        let mut unvisited = vec![Child::Directory(TOP)];
        while let Some(child) = unvisited.pop() {
            match child {
                Child::Directory(directory) => unvisited.extend(self.directories[directory].entries.values()),
                Child::File(file) => expired += usize::from(steps::has_passed(self.files[file].expiry)),
            }
        }
        expired
    }

    // --- after the last archive

    /// After the last archive: give the directories their attributes, and then set all deadlines (rules 4 and 5).
    pub async fn finish(mut self) -> Result<Top, Failed> {
        let top = self.take_top()?;
        let deadlines = self.finish_directories().await?;
        self.tasks.wait_for_all().await?;

        for (ino, expiry) in deadlines {
            let steps = self.steps.clone();
            let task = async move { steps.submit(Command::SetExpiry { ino, expiry }).await };
            self.tasks.start(Vec::new(), 0, task).await?;
        }
        self.tasks.wait_for_all().await?;
        Ok(top)
    }

    /// Take the quota and the expiry out of the attributes that the hidden directory gets, and return them for the
    /// target. On the hidden directory, the expiry could take effect before the tree is visible.
    ///
    /// The modification time is returned too, so that the caller can set it last. The hidden directory may be inside
    /// the target, and removing it from there changes the target's time.
    fn take_top(&mut self) -> Result<Top, Failed> {
        let SavedAttributes { changes, xattrs } = &mut self.directories[TOP].metadata;
        let quota = steps::quota(xattrs).map_err(invalid(b""))?;
        let expiry = steps::expiry(xattrs).map_err(invalid(b""))?;
        xattrs
            .retain(|(name, _)| !steps::is_virtual(name, Virtual::Quota) && !steps::is_virtual(name, Virtual::Expires));
        Ok(Top { quota, expiry, mtime: changes.mtime })
    }

    /// Start a task for each directory, which sets its attributes. Returns the deadlines of all inodes that remain.
    ///
    /// Ephemeral files were uploaded like any other file, and later members may have linked to them or replaced them.
    /// But the sessions that owned these files are not restored, so each task first removes those in its directory.
    async fn finish_directories(&mut self) -> Result<HashMap<Ino, ExpiryChange>, Failed> {
        let mut deadlines = HashMap::new();
        let mut unvisited = vec![TOP];
        while let Some(position) = unvisited.pop() {
            let directory = &mut self.directories[position];
            let ino = *directory.ino.wait().await;
            let metadata = std::mem::take(&mut directory.metadata);
            if let Some(expiry) = steps::expiry(&metadata.xattrs).map_err(invalid(&directory.path))? {
                deadlines.insert(ino, expiry);
            }

            let mut ephemeral_names = Vec::new();
            for (name, child) in &directory.entries {
                match *child {
                    Child::Directory(subdirectory) => unvisited.push(subdirectory),
                    Child::File(file) => {
                        // `end_archive` has waited for all tasks on files, so `file.ino` is set.
                        let file = &self.files[file];
                        if file.expiry == EPHEMERAL {
                            ephemeral_names.extend(Name::new(name).ok());
                        } else if let (Some(file_ino), Some(expiry)) = (file.ino.get(), file.expiry) {
                            deadlines.insert(*file_ino, expiry);
                        }
                    }
                }
            }

            let steps = self.steps.clone();
            let task = async move {
                for name in ephemeral_names {
                    steps.unlink(Location { parent: ino, name }).await?;
                }
                metadata.apply(&steps, ino).await
            };
            self.tasks.start(directory.path.clone(), 0, task).await?;
        }
        Ok(deadlines)
    }

    // --- files

    /// Remember a file, and return its position.
    fn push_file(&mut self, ino: Created, bytes: u64, expiry: Option<ExpiryChange>) -> usize {
        self.files.push(File { ino, last_task: 0, bytes, expiry });
        self.files.len() - 1
    }

    /// Create anything but a directory. `data` is the whole content of a small regular file. If a regular file comes
    /// without `data`, its content follows in further items, and the file becomes the open file.
    async fn make_file(&mut self, member: Member, node: NewNode, data: Option<Bytes>) -> Result<(), Failed> {
        let mut metadata = SavedAttributes::of(&member);
        let Member { path, kind, .. } = member;
        let expiry = steps::expiry(&metadata.xattrs).map_err(invalid(&path))?;
        let data_bytes = match &kind {
            MemberKind::File(content) => content.data().iter().map(|segment| segment.length).sum(),
            _ => 0,
        };
        let ino = Created::default();
        let file = self.push_file(ino.clone(), data_bytes, expiry);

        // A file whose content follows is created with its full size, because it may end with a hole. Writing changes
        // the times, and removes the attribute with the file's capabilities. So `close_file` sets the times again, and
        // only then the extended attributes.
        if let MemberKind::File(content) = kind
            && data.is_none()
        {
            let later = SavedAttributes { changes: metadata.changes, xattrs: std::mem::take(&mut metadata.xattrs) };
            self.open = Some(OpenFile { file, path: path.clone(), metadata: later, writes: TaskTracker::new() });
            metadata.changes.size = Some(content.size);
        }
        let new_name = self.name_file(&path, file).await?;

        let data = data.unwrap_or_default();
        let task_bytes = data.len() + metadata.xattr_bytes();
        let steps = self.steps.clone();
        let task = async move {
            let at = new_name.make_free(&steps).await?;
            // The saved deadline comes last (rule 5). Until then, `make_expiring` gives the file a deadline a year
            // away, so that a snapshot that is taken meanwhile leaves the file out, like any file that expires.
            let made = match expiry {
                Some(_) => steps.make_expiring(at, node, metadata.changes, data).await?,
                None => steps.make(at, node, metadata.changes, data).await?.ino,
            };
            let _ = ino.set(made);
            steps.set_xattrs(made, &metadata.xattrs).await
        };
        self.files[file].last_task = self.tasks.start(path, task_bytes, task).await?;
        Ok(())
    }

    /// Write a piece of the open file.
    async fn write(&mut self, offset: u64, data: Bytes) -> Result<(), Failed> {
        let Some(OpenFile { file, path, writes, .. }) = &self.open else { return Ok(()) };
        let task_bytes = data.len();
        let ino = self.files[*file].ino.clone();
        let steps = self.steps.clone();
        let task = writes.track_future(async move { steps.write(*ino.wait().await, offset, data).await });
        self.tasks.start(path.clone(), task_bytes, task).await.map(drop)
    }

    /// If a file is open, give it its attributes as soon as all its writes have ended.
    async fn close_file(&mut self) -> Result<(), Failed> {
        let Some(OpenFile { file, path, metadata, writes }) = self.open.take() else { return Ok(()) };
        writes.close();
        let ino = self.files[file].ino.clone();
        let steps = self.steps.clone();
        let task = async move {
            writes.wait().await;
            metadata.apply(&steps, *ino.wait().await).await
        };
        self.files[file].last_task = self.tasks.start(path, 0, task).await?;
        Ok(())
    }

    /// Add `path` as another name of the earlier file `to`.
    pub async fn link(&mut self, path: &[u8], to: &[u8]) -> Result<(), Failed> {
        let Some(Child::File(file)) = self.find(to) else { return Err(Failed::link(path, to)) };
        // If tar is given the same path twice, it writes the second one as a link to itself.
        if self.find(path) == Some(Child::File(file)) {
            return Ok(());
        }
        // The link would replace a directory that contains the file, and so delete the file before it is linked.
        let is_file_below_link = to.strip_prefix(path).is_some_and(|rest| rest.starts_with(b"/"));
        if is_file_below_link {
            return Err(Failed::because(path, "it is a link to a file in the directory that it replaces"));
        }
        self.add_name(path, file).await
    }

    /// Start a task that adds `path` as a hard link to the file at this position.
    async fn add_name(&mut self, path: &[u8], file: usize) -> Result<(), Failed> {
        let new_name = self.name_file(path, file).await?;
        let ino = self.files[file].ino.clone();
        let steps = self.steps.clone();
        let task = async move {
            let ino = *ino.wait().await;
            let at = new_name.make_free(&steps).await?;
            steps.link(ino, at).await
        };
        self.files[file].last_task = self.tasks.start(path.into(), 0, task).await?;
        Ok(())
    }

    // --- names

    fn find(&self, path: &[u8]) -> Option<Child> {
        let mut at = Child::Directory(TOP);
        for name in path.split(|byte| *byte == b'/') {
            let Child::Directory(directory) = at else { return None };
            at = *self.directories[directory].entries.get(name)?;
        }
        Some(at)
    }

    /// Give the file at this position the name `path` in memory, and create the missing directories above it. The
    /// caller's task creates the returned name in the cluster.
    async fn name_file(&mut self, path: &[u8], file: usize) -> Result<NewName, Failed> {
        let parent_end = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
        let parent = self.ensure_directory(&path[..parent_end], IfFile::Fail).await?;
        self.enter(parent, path, Child::File(file)).await
    }

    /// The position of the directory at this path. It is created if it is missing, and so are those above it.
    async fn ensure_directory(&mut self, path: &[u8], if_file: IfFile) -> Result<usize, Failed> {
        let mut at = TOP;
        // `path[..end]` is the path up to and including `name`.
        let mut end = 0;
        for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            let slash = usize::from(end > 0);
            end += slash + name.len();
            let may_replace_file = if_file == IfFile::Replace && end == path.len();
            at = match self.directories[at].entries.get(name) {
                Some(Child::Directory(subdirectory)) => *subdirectory,
                Some(Child::File(_)) if !may_replace_file => {
                    return Err(Failed::because(
                        &path[..end],
                        "it is a file or a symbolic link, and the archive has names below it",
                    ));
                }
                // The directory must be created, and so must all directories in the rest of the path, `path[end..]`.
                // That rest is limited, so that a single member cannot create any number of directories.
                _ if path.len() - end > PATH_BYTES_MAX => return Err(Failed::because(path, TOO_DEEP)),
                _ => self.make_directory(at, &path[..end]).await?,
            };
        }
        Ok(at)
    }

    /// Start a task that creates a directory in the directory at the position `parent`. Returns the new position.
    async fn make_directory(&mut self, parent: usize, path: &[u8]) -> Result<usize, Failed> {
        let directory = self.directories.len();
        let ino = Created::default();
        let metadata = SavedAttributes::of_new_directory();
        self.directories.push(Directory { ino: ino.clone(), path: shortened(path), entries: HashMap::new(), metadata });
        let new_name = self.enter(parent, path, Child::Directory(directory)).await?;

        let steps = self.steps.clone();
        let task = async move {
            let at = new_name.make_free(&steps).await?;
            let made = steps.make(at, NewNode::Directory, AttributeChanges::default(), Bytes::new()).await?;
            let _ = ino.set(made.ino);
            Ok(())
        };
        self.tasks.start(path.into(), 0, task).await?;
        Ok(directory)
    }

    /// Enter a child into its parent in memory, under the last name of this path. The caller's task creates the name.
    async fn enter(&mut self, parent: usize, path: &[u8], child: Child) -> Result<NewName, Failed> {
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        // The name is invalid if the path is empty, which means that a file is to be the top of the tree.
        let valid = Name::new(name).map_err(|_| Failed::because(path, "the top of an archive must be a directory"))?;
        let old = self.directories[parent].entries.insert(name.into(), child);
        if old.is_some() {
            // The headroom does not get back what the replaced child has used. From now on it would be too small, and
            // could refuse a tree that fits. So leave the check to the command that makes the tree visible.
            self.headroom = None;
        }
        self.use_headroom(parent, name, child).map_err(|why| Failed::because(path, why))?;
        self.vacate(parent, valid, old).await
    }

    /// Prepare the removal of `old`, the child that has had this name so far.
    ///
    /// For a file, this waits until all tasks on the file have ended, and leaves the unlink to the caller's task.
    /// For a directory, it waits for all tasks, because any of them may work below the directory, and then removes the
    /// directory with its content.
    async fn vacate(&mut self, parent: usize, name: Name, old: Option<Child>) -> Result<NewName, Failed> {
        let parent = self.directories[parent].ino.clone();
        match old {
            None => {}
            Some(Child::File(file)) => self.tasks.wait_for(self.files[file].last_task).await?,
            Some(Child::Directory(directory)) => {
                self.tasks.wait_for_all().await?;
                let Directory { ino, path, .. } = &self.directories[directory];
                let removed = remove_directory(&self.steps.client, &parent, &name, ino).await;
                removed.map_err(|failure| Failed { path: path.clone(), why: failure.into() })?;
            }
        }
        Ok(NewName { parent, name, needs_unlink: matches!(old, Some(Child::File(_))) })
    }

    /// In an incremental backup, a directory lists all its `names`. Remove the directory's other entries, because they
    /// were deleted after the previous backup. Other archives have no such list.
    async fn keep_only(&mut self, directory: usize, names: Option<&[ListedName]>) -> Result<(), Failed> {
        let Some(names) = names else { return Ok(()) };
        let kept: HashSet<&[u8]> = names.iter().map(|listed| &listed.name[..]).collect();
        let deleted: Vec<_> =
            self.directories[directory].entries.extract_if(|name, _| !kept.contains(&name[..])).collect();
        for (name, old) in deleted {
            let Ok(name) = Name::new(&name) else { continue };
            let vacated = self.vacate(directory, name, Some(old)).await?;
            let steps = self.steps.clone();
            let task = async move { vacated.make_free(&steps).await.map(drop) };
            self.tasks.start(self.directories[directory].path.clone(), 0, task).await?;
        }
        Ok(())
    }

    /// Subtract a new name from the headroom. The error says which limit it exceeds.
    fn use_headroom(&mut self, parent: usize, name: &[u8], child: Child) -> Result<(), &'static str> {
        let Some(Headroom { name_bytes, files, bytes }) = &mut self.headroom else { return Ok(()) };
        if parent == TOP {
            *name_bytes = name_bytes.checked_sub(name.len() + EXCHANGED_NAME_BYTES).ok_or(TOO_MANY_NAMES)?;
        }
        if let Child::File(file) = child {
            *bytes = bytes.checked_sub(self.files[file].bytes).ok_or(ABOVE_QUOTA)?;
        }
        *files = files.checked_sub(1).ok_or(ABOVE_QUOTA)?;
        Ok(())
    }
}

/// What [`Upload::ensure_directory`] does if a file has the very path of the directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfFile {
    Replace,
    Fail,
}

/// Remove the directory `ino` with its content.
async fn remove_directory(client: &Client, parent: &Created, name: &Name, ino: &Created) -> Result<(), Failure> {
    let attributes = client.ask(ask::attributes(*ino.wait().await)).await?;
    // The cookie is a position in a listing, which the removal does not use.
    let entry = DirectoryEntry { name: name.clone(), cookie: 0, attributes };
    remove_entry(client, *parent.wait().await, &entry).await
}

/// Makes the error for a member whose expiry or quota cannot be parsed.
fn invalid(path: &[u8]) -> impl Fn(Refusal) -> Failed + '_ {
    |_| Failed::because(path, "its expiry or its quota is invalid")
}
