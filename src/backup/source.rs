//! What a backup reads: a cluster, or the disk of a stopped node.
//!
//! Both answer the same queries, so [`save`](super::save) need not know which one it reads. Only a disk can have a file
//! of which parts are lost, because a cluster repairs such parts from its other nodes.

use crate::archive::{SavedSchedule, Segment};
use crate::client::{Client, TreePath};
use crate::fs::{Answer, Attributes, DirectoryEntry, Ino, Name, Refusal};
use crate::proxy::Failure;
use crate::proxy::ask::{self, Ask, Within, typed};
use crate::raft::StoredTree;
use bytes::Bytes;
use std::sync::Arc;

/// Files are read in pieces of this size.
pub const PIECE_BYTES: u64 = 1 << 20;
/// Damage is located in blocks of this size.
const BLOCK_BYTES: u64 = 4096;
const PAGE_ENTRIES: u32 = 1000;

/// A tree that does not change.
#[derive(Clone)]
pub enum Source {
    /// The client answers as of a view or a snapshot.
    Cluster(Client),
    /// The state and the log of a stopped node. Paths begin at `root`.
    Disk { tree: Arc<StoredTree>, root: Ino },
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

    /// The entries of a directory after the cookie `after`, which moves on. `None`: there are no more.
    pub(super) async fn next_page(&self, ino: Ino, after: &mut u64) -> Result<Option<Vec<DirectoryEntry>>, Failure> {
        let entries = self.ask(ask::read_directory(ino, *after, PAGE_ENTRIES)).await?.entries;
        let Some(last) = entries.last() else { return Ok(None) };
        *after = last.cookie;
        Ok(Some(entries))
    }

    /// Where a file has data. `None`: it has no holes.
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

    /// The first offset with data, from this one on.
    async fn next_data(&self, ino: Ino, offset: u64) -> Result<Option<u64>, Failure> {
        let seeks_hole = false;
        self.ask(ask::seek(ino, offset, seeks_hole)).await
    }

    /// The first offset in a hole, from this one on.
    async fn next_hole(&self, ino: Ino, offset: u64) -> Result<Option<u64>, Failure> {
        let seeks_hole = true;
        self.ask(ask::seek(ino, offset, seeks_hole)).await
    }

    /// The intact blocks of a damaged file on a disk. `None`: the file is not damaged, or the source is a cluster.
    pub(super) async fn intact_parts(&self, file: &Attributes) -> Result<Option<Vec<Segment>>, Failure> {
        let Source::Disk { tree, .. } = self else { return Ok(None) };
        let is_intact = |offset, length: u64| tree.read(file.ino, offset, length as u32).is_ok();
        let mut intact = Vec::new();
        let mut is_damaged = false;
        let mut end = 0;
        while let Some(data) = self.next_data(file.ino, end).await? {
            let start = data - data % BLOCK_BYTES;
            end = file.size.min(start + PIECE_BYTES);
            if is_intact(start, PIECE_BYTES) {
                append(&mut intact, start, end - start);
                continue;
            }

            // Find the damage in this piece block by block.
            for offset in (start..end).step_by(BLOCK_BYTES as usize) {
                let length = BLOCK_BYTES.min(end - offset);
                if is_intact(offset, length) {
                    append(&mut intact, offset, length);
                } else {
                    is_damaged = true;
                }
            }
        }
        Ok(is_damaged.then_some(intact))
    }

    /// The schedules of snapshots. The list is empty with a scoped certificate, and with nodes of earlier releases.
    pub async fn schedules(&self) -> Result<Vec<SavedSchedule>, Failure> {
        let schedules = match self.ask(ask::snapshot_settings()).await {
            Err(Failure::Refused(Refusal::NotPermitted | Refusal::Unsupported)) => Vec::new(),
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

/// Add a range after these segments, and join it with the last one if they touch.
fn append(segments: &mut Vec<Segment>, offset: u64, length: u64) {
    match segments.last_mut() {
        Some(last) if last.end() == offset => last.length += length,
        _ => segments.push(Segment { offset, length }),
    }
}
