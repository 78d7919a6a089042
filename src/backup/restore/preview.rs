//! Finds out what the restore of archives would change, for `--dry-run`.
//!
//! Nothing is uploaded. The restored tree is built in memory from the *members* of the archives, one for each name,
//! with a hash in place of each file's data. That tree is then compared with the live tree. For example, a live file
//! counts as unchanged if it has the same attributes as its member, and its data has the same hash.

use super::effects::{Effect, PathMap, RestoredName, list, of_replacement};
use super::member_tree::MemberTree;
use super::steps::{self, EPHEMERAL};
use super::tasks::Failed;
use crate::archive::{Content, Item, Member, MemberKind, Segment};
use crate::backup::nightly::record::is_record;
use crate::backup::source::PIECE_BYTES;
use crate::client::{Client, TreePath};
use crate::fs::{Attributes, FileKind};
use crate::proxy::{Failure, ask};
use std::collections::HashSet;
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

/// Takes the items of all archives in order, and then tells their [effects](Preview::effects).
#[derive(Default)]
pub struct Preview {
    /// The restored tree so far. Its map `names` has an `Option<HashedMember>` for each path, which is `None` for a
    /// directory that has members below it, but no member of its own.
    tree: MemberTree<HashedMember>,
    open: Option<OpenFile>,
}

/// The file whose data is being read from the archive, and the hash of its data so far.
struct OpenFile {
    path: Vec<u8>,
    hash: Box<Xxh3>,
}

#[derive(Clone)]
struct HashedMember {
    member: Arc<Member>,
    /// For a regular file: the hash of its data, without the holes. It is 0 until [`Preview::close_file`] sets it.
    hash: u128,
}

impl Preview {
    /// Take the next item of an archive. The data of a file comes with its member, or in the items after the member.
    pub fn add(&mut self, item: Item) -> Result<(), Failed> {
        match item {
            Item::Data { bytes, .. } => self.hash(&bytes),
            Item::Member(member, data) => {
                self.close_file();
                self.add_member(member)?;
                self.hash(&data.unwrap_or_default());
            }
        }
        Ok(())
    }

    fn hash(&mut self, data: &[u8]) {
        if let Some(open) = &mut self.open {
            open.hash.update(data);
        }
    }

    /// If a file is open, all its data has been read. Store the hash with the file's member.
    fn close_file(&mut self) {
        let Some(OpenFile { path, hash }) = self.open.take() else { return };
        if let Some(file) = self.tree.member_mut(&path) {
            file.hash = hash.digest128();
        }
    }

    fn add_member(&mut self, mut member: Member) -> Result<(), Failed> {
        let path = std::mem::take(&mut member.path);
        let kind_with_names = member.kind.clone();
        match &mut member.kind {
            MemberKind::File(_) => self.open = Some(OpenFile { path: path.clone(), hash: Box::default() }),
            // In an incremental backup, a directory lists all its names, and `tree.add` deletes the entries that the
            // list lacks. The list is not needed after that, so the stored member does not keep it in memory.
            MemberKind::Directory { names } => *names = None,
            _ => {}
        }
        self.tree.add(path, &kind_with_names, HashedMember { member: Arc::new(member), hash: 0 })
    }

    /// After the last archive: how many of the restored files have expired, and so would be deleted again at once.
    pub fn expired_files(&self) -> usize {
        let members = self.tree.members().map(|hashed| &hashed.member);
        let files = members.filter(|member| kind_of(&member.kind) != FileKind::Directory);
        files.filter(|file| steps::expiry(&file.xattrs).is_ok_and(steps::has_passed)).count()
    }

    /// After the last archive: what a restore to `top` would change. This reads the contents of those live files that
    /// have the size, the time and the owner of the restored ones.
    pub async fn effects(mut self, client: &Client, top: &TreePath) -> Result<Vec<Effect>, Failure> {
        self.close_file();
        // The restored tree has a top, even if no member describes it.
        self.tree.names.entry(Vec::new()).or_default();
        let live = list(client, client.find(top).await?).await?;

        let mut restored = PathMap::new();
        for (path, hashed) in self.tree.names {
            let kind = hashed.as_ref().map_or(FileKind::Directory, |hashed| kind_of(&hashed.member.kind));
            // A restore leaves out ephemeral files, because the sessions that owned them are not restored.
            let is_ephemeral = hashed.as_ref().is_some_and(|file| steps::expiry(&file.member.xattrs) == Ok(EPHEMERAL));
            if is_ephemeral && kind != FileKind::Directory {
                continue;
            }

            let of_same_kind = live.get(&path).filter(|found| found.kind == kind);
            let is_unchanged = match (&hashed, of_same_kind) {
                (_, None) => false,
                // No member describes this directory, so there are no attributes to compare.
                (None, Some(_)) => true,
                (Some(hashed), Some(found)) => match hashed.is_equal(client, found).await {
                    // A program has deleted the live file meanwhile.
                    Err(Failure::Refused(_)) => false,
                    is_equal => is_equal?,
                },
            };
            restored.insert(path, RestoredName { kind, is_unchanged });
        }
        Ok(of_replacement(top, &live, &restored))
    }
}

impl HashedMember {
    /// Whether a live inode of the same kind equals this member. The entries and the times of a directory do not count.
    async fn is_equal(&self, client: &Client, live: &Attributes) -> Result<bool, Failure> {
        let Member { kind, mode, uid, gid, mtime, xattrs, .. } = &*self.member;
        let has_same_time = *mtime == live.mtime || live.kind == FileKind::Directory;
        if (*mode, *uid, *gid) != (live.mode, live.uid, live.gid) || !has_same_time {
            return Ok(false);
        }

        // Archives lack the attributes in which the root records the nightly backups, so these are ignored.
        let live_xattrs = client.ask(ask::details(live.ino)).await?.xattrs;
        let live_xattrs: HashSet<_> = live_xattrs.iter().filter(|(name, _)| !is_record(name)).collect();
        if live_xattrs != xattrs.iter().collect() {
            return Ok(false);
        }

        Ok(match kind {
            MemberKind::File(content) => {
                content.size == live.size && hash_of(client, live, content).await? == Some(self.hash)
            }
            MemberKind::Symlink { target } => client.ask(ask::read_link(live.ino)).await? == *target,
            MemberKind::CharDevice { rdev } | MemberKind::BlockDevice { rdev } => *rdev == live.rdev,
            // A directory and a FIFO have nothing more to compare. A `Link` does not occur: for a hard link,
            // `MemberTree` stores the member of the linked file.
            MemberKind::Directory { .. } | MemberKind::Fifo | MemberKind::Link { .. } => true,
        })
    }
}

/// The hash of those ranges of a live file in which the archived `content` has data. `None`: the live file has more
/// bytes of data than `content`, so it also has data outside these ranges, and differs.
async fn hash_of(client: &Client, file: &Attributes, content: &Content) -> Result<Option<u128>, Failure> {
    let data = content.data();
    if file.allocated > data.iter().map(|segment| segment.length).sum() {
        return Ok(None);
    }

    let mut hash = Box::new(Xxh3::new());
    for Segment { offset, length } in data {
        let end = offset + length;
        for start in (offset..end).step_by(PIECE_BYTES as usize) {
            let piece = client.bytes(file.ino, start, PIECE_BYTES.min(end - start) as u32).await?;
            hash.update(&piece);
        }
    }
    Ok(Some(hash.digest128()))
}

/// The kind of inode that a member becomes. [`MemberTree`] stores no `Link`, so the result for that does not matter.
fn kind_of(kind: &MemberKind) -> FileKind {
    match kind {
        MemberKind::File(_) | MemberKind::Link { .. } => FileKind::File,
        MemberKind::Directory { .. } => FileKind::Directory,
        MemberKind::Symlink { .. } => FileKind::Symlink,
        MemberKind::Fifo => FileKind::Fifo,
        MemberKind::CharDevice { .. } => FileKind::CharDevice,
        MemberKind::BlockDevice { .. } => FileKind::BlockDevice,
    }
}
