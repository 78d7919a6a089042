//! Finds out what the restore of archives would change, for `--dry-run`.
//!
//! The restored tree is built in memory, with a hash in place of each file's data, and is then compared with the live
//! tree.

use super::PIECE_BYTES;
use super::effects::{Effect, PathMap, RestoredName, list, of_replacement, parents_of};
use super::member_tree::{Described, MemberTree};
use super::renewed::{Expired, NameKind, is_due};
use super::staging::Plan;
use super::steps::is_record;
use super::steps::{self, EPHEMERAL};
use super::tasks::Failed;
use crate::expiry::is_folder;
use crate::{Client, TreePath};
use keelfs_archive::{Content, Item, Member, MemberKind, Segment};
use keelfs_fs::{Attributes, FileKind};
use keelfs_proxy::{Failure, ask};
use std::collections::HashSet;
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

/// Takes the items of all archives in order, and then tells their [effects](Preview::effects).
#[derive(Default)]
pub struct Preview {
    tree: MemberTree<HashedMember>,
    open: Option<OpenFile>,
}

/// The file whose data is being read from the archive.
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
        if let Some(file) = self.tree.member_mut(&path) {
            file.hash = hash.digest128();
        }
    }

    fn add_member(&mut self, mut member: Member) -> Result<(), Failed> {
        let path = std::mem::take(&mut member.path);
        let kind_with_names = member.kind.clone();
        match &mut member.kind {
            MemberKind::File(_) => self.open = Some(OpenFile { path: path.clone(), hash: Box::default() }),
            // Only `tree.add` needs the list, so the stored member does not keep it in memory.
            MemberKind::Directory { names } => *names = None,
            _ => {}
        }
        self.tree.add(path, &kind_with_names, HashedMember { member: Arc::new(member), hash: 0 })
    }

    /// Call this after the last archive.
    pub fn expired(&self, plan: &Plan) -> Expired {
        let xattrs = |path: &[u8]| self.tree.member(path).map_or(&[][..], |hashed| &hashed.member.xattrs);
        let mut expired = Expired::default();
        for path in self.tree.names.keys() {
            let is_file = self.tree.member(path).is_some_and(|hashed| hashed.kind() != FileKind::Directory);
            let kind = if is_file { NameKind::Other } else { NameKind::Directory };
            let is_in_saved_folder = parents_of(path).any(|parent| is_folder(xattrs(parent)));
            let is_in_folder = is_in_saved_folder || plan.keeps_folder_deadlines();
            let expiry = steps::expiry(xattrs(path)).unwrap_or_default();
            expired.note(path.clone(), kind, is_due(expiry, is_in_folder));
        }
        expired
    }

    /// After the last archive: what a restore to `top` would change. This reads the contents of those live files that
    /// have the size, the time and the owner of the restored ones.
    pub async fn effects(mut self, client: &Client, top: &TreePath) -> Result<Vec<Effect>, Failure> {
        self.close_file();
        // The restored tree has a top, even if no member describes it.
        self.tree.names.entry(Vec::new()).or_insert(Described::ImpliedDirectory);
        let live = list(client, client.find(top).await?).await?;

        let mut restored = PathMap::new();
        for (path, described) in self.tree.names {
            let found = live.get(&path);
            let name = match described {
                Described::ImpliedDirectory => {
                    let is_unchanged = found.is_some_and(|found| found.kind == FileKind::Directory);
                    RestoredName { kind: FileKind::Directory, is_unchanged }
                }
                // A restore leaves these out.
                Described::Member(hashed) if hashed.is_ephemeral_file() => continue,
                Described::Member(hashed) => {
                    RestoredName { kind: hashed.kind(), is_unchanged: hashed.is_unchanged(client, found).await? }
                }
            };
            restored.insert(path, name);
        }
        Ok(of_replacement(top, &live, &restored))
    }
}

impl HashedMember {
    fn kind(&self) -> FileKind {
        kind_of(&self.member.kind)
    }

    fn is_ephemeral_file(&self) -> bool {
        steps::expiry(&self.member.xattrs) == Ok(EPHEMERAL) && self.kind() != FileKind::Directory
    }

    async fn is_unchanged(&self, client: &Client, found: Option<&Attributes>) -> Result<bool, Failure> {
        let Some(live) = found.filter(|found| found.kind == self.kind()) else { return Ok(false) };
        match self.is_equal(client, live).await {
            // A program has deleted the live file meanwhile.
            Err(Failure::Refused(_)) => Ok(false),
            is_equal => is_equal,
        }
    }

    /// Whether a live inode of the same kind equals this member. The entries and the times of a directory do not count.
    async fn is_equal(&self, client: &Client, live: &Attributes) -> Result<bool, Failure> {
        let Member { kind, mode, uid, gid, mtime, xattrs, .. } = &*self.member;
        let has_same_time = *mtime == live.mtime || live.kind == FileKind::Directory;
        if (*mode, *uid, *gid) != (live.mode, live.uid, live.gid) || !has_same_time {
            return Ok(false);
        }

        // Archives lack the records of the nightly backup.
        let live_xattrs = client.ask(ask::details(live.ino)).await?.xattrs;
        let live_xattrs: HashSet<_> = live_xattrs.iter().filter(|(name, _)| !is_record(name)).collect();
        if live_xattrs != xattrs.iter().collect() {
            return Ok(false);
        }

        Ok(match kind {
            MemberKind::File(content) => self.has_same_data(client, live, content).await?,
            MemberKind::Symlink { target } => client.ask(ask::read_link(live.ino)).await? == *target,
            MemberKind::CharDevice { rdev } | MemberKind::BlockDevice { rdev } => *rdev == live.rdev,
            // A `Link` does not occur: `MemberTree` stores the member of the linked file.
            MemberKind::Directory { .. } | MemberKind::Fifo | MemberKind::Link { .. } => true,
        })
    }

    async fn has_same_data(&self, client: &Client, live: &Attributes, content: &Content) -> Result<bool, Failure> {
        if content.size != live.size {
            return Ok(false);
        }
        let data = content.data();
        // Only the ranges in which the member has data are hashed, so further data would go unnoticed.
        let has_more_data = live.allocated > data.iter().map(|segment| segment.length).sum();
        if has_more_data {
            return Ok(false);
        }

        let mut hash = Box::new(Xxh3::new());
        for Segment { offset, length } in data {
            let end = offset + length;
            for start in (offset..end).step_by(PIECE_BYTES as usize) {
                let piece = client.bytes(live.ino, start, PIECE_BYTES.min(end - start) as u32).await?;
                hash.update(&piece);
            }
        }
        Ok(hash.digest128() == self.hash)
    }
}

/// [`MemberTree`] stores no `Link`, so the result for that does not matter.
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
