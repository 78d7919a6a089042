//! What a backup reads: a cluster, or the disk of a stopped node.
//!
//! Both answer the same queries. A cluster repairs damaged data from its other nodes. A stopped node cannot, so a
//! backup of its disk saves only the intact parts of a damaged file.

use bytes::Bytes;
use keelfs_archive::{SavedSchedule, Segment};
use keelfs_client::restore::PIECE_BYTES;
use keelfs_client::{Client, TreePath};
use keelfs_fs::{Answer, Attributes, DirectoryEntry, Ino, Name, Refusal};
use keelfs_proxy::Failure;
use keelfs_proxy::ask::{self, Ask, Within, typed};
use keelfs_raft::StoredTree;
use std::sync::Arc;

/// Damage is located in blocks of this size.
const BLOCK_BYTES: u64 = 4096;
const PAGE_ENTRIES: u32 = 1000;

/// A tree that does not change.
#[derive(Clone)]
pub enum Source {
    /// A client that reads from a snapshot or from a view.
    Cluster(Client),
    /// Paths are resolved from the directory `root`.
    Disk { tree: Arc<StoredTree>, root: Ino },
}

pub(super) enum Integrity {
    Intact,
    Damaged { intact_parts: Vec<Segment> },
}

impl Source {
    pub(super) fn root(&self) -> Ino {
        match self {
            Source::Cluster(client) => client.root,
            Source::Disk { root, .. } => *root,
        }
    }

    pub async fn ask<T: Within<Answer>>(&self, ask: Ask<T>) -> Result<T, Failure> {
        match self {
            Source::Cluster(client) => client.ask(ask).await,
            Source::Disk { tree, .. } => typed(tree.state.answer(&ask.query)?),
        }
    }

    /// For a snapshot: whether it lacks the files that expire.
    pub async fn omits_expiring(&self) -> Result<bool, Failure> {
        match self.ask(ask::omits_expiring(self.root())).await {
            // A node that does not know the query has only such snapshots.
            Err(Failure::Refused(Refusal::Unsupported)) => Ok(true),
            answer => answer,
        }
    }

    pub(super) async fn bytes(&self, ino: Ino, offset: u64, length: u32) -> Result<Bytes, Failure> {
        match self {
            Source::Cluster(client) => client.bytes(ino, offset, length).await,
            Source::Disk { tree, .. } => {
                tree.read(ino, offset, length).map_err(|why| Failure::Damaged(why.to_string()))
            }
        }
    }

    pub(super) async fn resolve(&self, path: &TreePath) -> Result<Attributes, Failure> {
        let mut at = self.ask(ask::attributes(self.root())).await?;
        for name in path.as_bytes().split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            at = self.ask(ask::lookup(at.ino, Name::new(name).or(Err(Refusal::Invalid))?)).await?;
        }
        Ok(at)
    }

    /// `after` is the cookie of the last entry that was read, or 0 at the beginning. The call advances it.
    pub(super) async fn next_page(&self, ino: Ino, after: &mut u64) -> Result<Option<Vec<DirectoryEntry>>, Failure> {
        let entries = self.ask(ask::read_directory(ino, *after, PAGE_ENTRIES)).await?.entries;
        let Some(last) = entries.last() else { return Ok(None) };
        *after = last.cookie;
        Ok(Some(entries))
    }

    /// The ranges in which a file with holes has data. `None`: the file has no holes.
    pub(super) async fn segments(&self, file: &Attributes) -> Result<Option<Vec<Segment>>, Failure> {
        if file.allocated == file.size {
            return Ok(None);
        }
        let mut segments = Vec::new();
        let mut at = 0;
        while let Some(offset) = self.next_data(file.ino, at).await? {
            at = self.next_hole(file.ino, offset).await?.unwrap_or(file.size);
            segments.push(Segment { offset, length: at - offset });
        }
        Ok(Some(segments))
    }

    async fn next_data(&self, ino: Ino, offset: u64) -> Result<Option<u64>, Failure> {
        let seeks_hole = false;
        self.ask(ask::seek(ino, offset, seeks_hole)).await
    }

    async fn next_hole(&self, ino: Ino, offset: u64) -> Result<Option<u64>, Failure> {
        let seeks_hole = true;
        self.ask(ask::seek(ino, offset, seeks_hole)).await
    }

    pub(super) async fn check_integrity(&self, file: &Attributes) -> Result<Integrity, Failure> {
        let Source::Disk { tree, .. } = self else { return Ok(Integrity::Intact) };
        // A read stops at the end of the file, so `length` may reach beyond that end.
        let is_intact = |offset, length: u64| tree.read(file.ino, offset, length as u32).is_ok();
        let mut intact = Vec::new();
        let mut is_damaged = false;
        let mut end = 0;
        while let Some(data_offset) = self.next_data(file.ino, end).await? {
            // Round the start of the piece down, so that a search for damage in it reads whole blocks of the file.
            let start = data_offset - data_offset % BLOCK_BYTES;
            end = file.size.min(start + PIECE_BYTES);
            if is_intact(start, PIECE_BYTES) {
                append(&mut intact, start, end - start);
                continue;
            }

            for offset in (start..end).step_by(BLOCK_BYTES as usize) {
                let length = BLOCK_BYTES.min(end - offset);
                if is_intact(offset, length) {
                    append(&mut intact, offset, length);
                } else {
                    is_damaged = true;
                }
            }
        }
        Ok(if is_damaged { Integrity::Damaged { intact_parts: intact } } else { Integrity::Intact })
    }

    /// The schedules of snapshots. A client with a scoped certificate gets none.
    pub async fn schedules(&self) -> Result<Vec<SavedSchedule>, Failure> {
        let schedules = match self.ask(ask::snapshot_settings()).await {
            Err(Failure::Refused(Refusal::NotPermitted)) => Vec::new(),
            settings => settings?.schedules,
        };
        let saved = schedules.into_iter().map(|(name, schedule)| SavedSchedule {
            name: String::from_utf8_lossy(name.as_bytes()).into(),
            every_ns: schedule.every_ns,
            keep: schedule.keep,
        });
        Ok(saved.collect())
    }
}

fn append(segments: &mut Vec<Segment>, offset: u64, length: u64) {
    match segments.last_mut() {
        Some(last) if last.end() == offset => last.length += length,
        _ => segments.push(Segment { offset, length }),
    }
}
