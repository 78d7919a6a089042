//! Finds out what the restore of archives would change, for `--dry-run`.
//!
//! Nothing is uploaded. The restored tree is built in memory, with a hash in place of each content, and is then
//! compared with the live tree.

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
    tree: MemberTree<HashedMember>,
    open: Option<OpenFile>,
}

/// The file whose data is being read.
struct OpenFile {
    path: Vec<u8>,
    hash: Box<Xxh3>,
}

#[derive(Clone)]
struct HashedMember {
    member: Arc<Member>,
    /// The hash of a file's data, without the holes.
    hash: u128,
}

impl Preview {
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

    fn close_file(&mut self) {
        let Some(OpenFile { path, hash }) = self.open.take() else { return };
        if let Some(Some(file)) = self.tree.names.get_mut(&path) {
            file.hash = hash.digest128();
        }
    }

    fn add_member(&mut self, mut member: Member) -> Result<(), Failed> {
        let path = std::mem::take(&mut member.path);
        let kind = member.kind.clone();
        match &mut member.kind {
            MemberKind::File(_) => self.open = Some(OpenFile { path: path.clone(), hash: Box::default() }),
            // The list can be long, and is not needed after the tree has applied it.
            MemberKind::Directory { names } => *names = None,
            _ => {}
        }
        self.tree.add(path, &kind, HashedMember { member: Arc::new(member), hash: 0 })
    }

    /// After the last archive: how many of the restored files have expired, and so would be deleted again at once.
    pub fn expired_files(&self) -> usize {
        let members = self.tree.names.values().flatten().map(|hashed| &hashed.member);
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
            // A restore leaves out ephemeral files.
            let is_ephemeral = hashed.as_ref().is_some_and(|file| steps::expiry(&file.member.xattrs) == Ok(EPHEMERAL));
            if is_ephemeral && kind != FileKind::Directory {
                continue;
            }

            let of_same_kind = live.get(&path).filter(|found| found.kind == kind);
            let is_unchanged = match (&hashed, of_same_kind) {
                (_, None) => false,
                // The archive says only that a directory is here.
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
            MemberKind::Directory { .. } | MemberKind::Fifo | MemberKind::Link { .. } => true,
        })
    }
}

/// The hash of those ranges of a live file in which `content` has data. `None`: the live file has more data.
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
