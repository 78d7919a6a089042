//! The dispatch of all queries, and the reads of names, attributes and contents.

use crate::state::State;
use crate::state::inode::InodeKind;
use crate::{
    Answer, Attributes, Content, DirectoryEntry, HOLE_BLOCK_BYTES, Ino, LockHolder, Name, Piece, Query, Refusal, syntax,
};
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::DIRECTORY_ANSWER_ENTRIES_MAX;

impl State {
    /// A query about an inode in a snapshot is answered from the tree of that snapshot.
    pub fn answer(&self, query: &Query) -> Result<Answer, Refusal> {
        if let Some(ino) = query.inode().filter(|ino| ino.snapshot().is_some()) {
            return self.answer_in_snapshot(ino, query, State::answer);
        }
        match query {
            Query::Snapshots { ino, within } => Ok(Answer::Snapshots(self.snapshots_with(*ino, *within))),
            Query::SnapshotSizes => Ok(Answer::SnapshotSizes(self.snapshot_sizes())),
            Query::HiddenSnapshots => {
                self.hidden_snapshots().map(|path| Answer::Bytes(path.into())).ok_or(Refusal::NoSuchName)
            }
            Query::SnapshotSettings => Ok(Answer::SnapshotSettings(self.snapshot_settings())),
            Query::Differences { old, new, from } => self.differences(*old, *new, *from).map(Answer::Differences),
            Query::Lookup { parent, name } => self.lookup(*parent, name).map(Answer::Attributes),
            Query::Resolve { path } => self.resolve(Ino::ROOT, path).map(Answer::Attributes),
            Query::Attributes { ino } => self.attributes(*ino).map(Answer::Attributes),
            Query::Parent { ino } => self.parent_attributes(*ino).map(Answer::Attributes),
            Query::ReadLink { ino } => self.read_link(*ino).map(Answer::Bytes),
            Query::ReadDirectory { ino, after, limit } => self.read_directory(*ino, *after, *limit),
            Query::Xattr { ino, name } => self.xattr(*ino, name).map(Answer::Bytes),
            Query::ListXattrs { ino } => self.list_xattrs(*ino).map(Answer::Bytes),
            Query::Content { ino, offset, length } => self.content(*ino, *offset, *length).map(Answer::Content),
            Query::Seek { ino, offset, hole: false } => self.next_data(*ino, *offset).map(Answer::Offset),
            Query::Seek { ino, offset, hole: true } => {
                let block_bytes = 1;
                self.next_hole(*ino, *offset, block_bytes).map(Answer::Offset)
            }
            Query::EmptyBlock { ino, offset } => self.next_hole(*ino, *offset, HOLE_BLOCK_BYTES).map(Answer::Offset),
            Query::TestLock { ino, session, owner, range, mode } => {
                self.inode(*ino)?;
                // The pid plays no part in conflicts.
                let request = LockHolder { session: *session, owner: *owner, range: *range, mode: *mode, pid: 0 };
                self.locks.test(*ino, request).map(Answer::Lock)
            }
            Query::LockStanding { ino, session, owner, range } => {
                Ok(Answer::LockStanding(self.locks.standing(*ino, *session, *owner, *range)))
            }
            Query::Usage => Ok(Answer::Usage(self.usage())),
            Query::Sessions { after, limit } => Ok(Answer::Sessions(self.list_sessions(*after, *limit))),
            Query::Locks { under, after, limit } => self.list_locks(*under, *after, *limit),
            Query::Space { ino } => self.space(*ino).map(Answer::Space),
            Query::Quotas { below, after, limit } => self.quotas_below(*below, *after, *limit).map(Answer::Quotas),
            Query::Delegations => Ok(Answer::Delegations(self.list_delegations())),
            Query::Losses => Ok(Answer::Losses(self.losses())),
            Query::Incidents => Ok(Answer::Incidents(self.incidents().cloned().collect())),
            Query::OmitsExpiring { .. } => Ok(Answer::Flag(self.omits_expiring())),
            Query::Details { ino } => self.details(*ino).map(Answer::Details),
            Query::Path { ino } => self.path_to(*ino).map(|path| Answer::Bytes(path.into())).ok_or(Refusal::NoSuchName),
        }
    }

    // --- names

    fn lookup(&self, parent: Ino, name: &Name) -> Result<Attributes, Refusal> {
        self.directory(parent)?;
        self.attributes(self.dentry(parent, name).ok_or(Refusal::NoSuchName)?.ino)
    }

    /// Walk a path from the directory `root`. `..` does not lead above `root`.
    pub(super) fn resolve(&self, root: Ino, path: &[u8]) -> Result<Attributes, Refusal> {
        let mut at = root;
        for component in path.split(|byte| *byte == b'/') {
            self.directory(at)?;
            at = match component {
                b"" | b"." => at,
                b".." if at == root => at,
                b".." => self.parent_of(at).ok_or(Refusal::NoSuchName)?,
                _ => {
                    let name = Name::new(component).map_err(|_| Refusal::Invalid)?;
                    self.dentry(at, &name).ok_or(Refusal::NoSuchName)?.ino
                }
            };
        }
        self.attributes(at)
    }

    fn parent_attributes(&self, ino: Ino) -> Result<Attributes, Refusal> {
        self.inode(ino)?;
        self.attributes(self.parent_of(ino).ok_or(Refusal::NoSuchName)?)
    }

    fn read_link(&self, ino: Ino) -> Result<Bytes, Refusal> {
        match &self.inode(ino)?.kind {
            InodeKind::Symlink { target } => Ok(target.clone()),
            _ => Err(Refusal::Invalid),
        }
    }

    /// A mount ends a listing at the `end` of its first page, and so leaves out the entries that are created during the
    /// listing.
    fn read_directory(&self, ino: Ino, after: u64, limit: u32) -> Result<Answer, Refusal> {
        let end = self.directory(ino)?.cookie_next();
        let limit = (limit as usize).min(DIRECTORY_ANSWER_ENTRIES_MAX);
        let Some(first) = after.checked_add(1) else { return Ok(Answer::Directory { entries: Vec::new(), end }) };
        let cookies = self.derived.cookies.range((ino, first)..=(ino, u64::MAX));
        let entries = cookies.filter_map(|((_, cookie), name)| {
            // This skips the inodes that a snapshot hides.
            let attributes = self.attributes(self.dentry(ino, name)?.ino).ok()?;
            Some(DirectoryEntry { name: name.clone(), cookie: *cookie, attributes })
        });
        let mut entries: Vec<_> = entries.take(limit).collect();
        // A deliberate bug for the simulation: the entries are not in the order of their cookies.
        if bugs::is_enabled(Bug::UnorderedReaddir) {
            entries.sort_by_key(|entry| entry.attributes.btime.nanos);
        }
        Ok(Answer::Directory { entries, end })
    }

    // --- attributes

    fn xattr(&self, ino: Ino, name: &Bytes) -> Result<Bytes, Refusal> {
        let inode = self.inode(ino)?;
        match syntax::virtual_name(name) {
            Some(bare_name) => self.virtual_attribute(ino, inode, bare_name),
            None => self.xattrs.get(&(ino, name.clone())).cloned().ok_or(Refusal::NoSuchXattr),
        }
    }

    fn list_xattrs(&self, ino: Ino) -> Result<Bytes, Refusal> {
        self.inode(ino)?;
        let names = self.xattrs_of(ino).flat_map(|(name, _)| name.iter().copied().chain([0]));
        Ok(names.collect::<Vec<u8>>().into())
    }

    // --- contents

    fn content(&self, ino: Ino, offset: u64, length: u64) -> Result<Content, Refusal> {
        let inode = self.file(ino)?;
        let size = inode.size();
        let end = offset.saturating_add(length).min(size);

        let mut pieces = Vec::new();
        // The pieces so far cover the range up to this offset.
        let mut at = offset.min(end);
        for (start, extent) in self.extents_within(ino, at, end) {
            let Some((part_start, part)) = extent.clip(start, at, end) else { continue };
            push_hole(&mut pieces, part_start.saturating_sub(at));
            pieces.push(Piece::Body { index: part.index, offset: part.offset, length: part.length });
            at = part.end(part_start);
        }
        push_hole(&mut pieces, end.saturating_sub(at));
        Ok(Content { version: inode.version, size, pieces })
    }

    /// `SEEK_DATA`.
    fn next_data(&self, ino: Ino, offset: u64) -> Result<Option<u64>, Refusal> {
        let size = self.file(ino)?.size();
        Ok(self.extents_within(ino, offset, size).next().map(|(start, _)| start.max(offset)))
    }

    /// `SEEK_HOLE`: the first offset from `offset` on that is in a block of `block_bytes` without any data. The end of
    /// the file counts as a hole. `None` if `offset` is not within the file.
    fn next_hole(&self, ino: Ino, offset: u64, block_bytes: u64) -> Result<Option<u64>, Refusal> {
        let inode = self.file(ino)?;
        let size = inode.size();
        if offset >= size {
            return Ok(None);
        }
        if inode.allocated() == size {
            return Ok(Some(size));
        }

        // Begin with the block that contains `offset`, and skip each block that an extent reaches into.
        let mut block_start = offset.saturating_sub(offset.checked_rem(block_bytes).unwrap_or(0));
        for (extent_start, extent) in self.extents_within(ino, block_start, size) {
            let is_block_empty = extent_start >= block_start.saturating_add(block_bytes);
            if is_block_empty {
                break;
            }
            block_start = extent.end(extent_start).checked_next_multiple_of(block_bytes).unwrap_or(size);
        }
        // The empty block may begin before `offset`, or beyond the end of the file.
        Ok(Some(block_start.max(offset).min(size)))
    }
}

fn push_hole(pieces: &mut Vec<Piece>, length: u64) {
    if length > 0 {
        pieces.push(Piece::Hole { length });
    }
}
