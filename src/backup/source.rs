//! What a backup reads: a cluster, or the disk of a stopped node.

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
    Disk {
        tree: Arc<StoredTree>,
        root: Ino,
    },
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
        let (mut segments, ino) = (Vec::new(), file.ino);
        let mut at = 0;
        while let Some(offset) = self.ask(ask::seek(ino, at, false)).await? {
            at = self.ask(ask::seek(ino, offset, true)).await?.unwrap_or(file.size);
            segments.push(Segment { offset, length: at - offset });
        }
        Ok(Some(segments))
    }

    /// The intact blocks of a damaged file. `None`: it is not damaged. A cluster has other copies of what is.
    pub(super) async fn remains(&self, file: &Attributes) -> Result<Option<Vec<Segment>>, Failure> {
        let Source::Disk { tree, .. } = self else { return Ok(None) };
        let is_intact = |offset, length: u64| tree.read(file.ino, offset, length as u32).is_ok();
        let (mut intact, mut is_damaged) = (Vec::<Segment>::new(), false);
        let mut at = 0;
        while let Some(data) = self.ask(ask::seek(file.ino, at, false)).await? {
            let start = data - data % BLOCK_BYTES;
            at = file.size.min(start + PIECE_BYTES);
            let step = if is_intact(start, PIECE_BYTES) { PIECE_BYTES } else { BLOCK_BYTES };
            for offset in (start..at).step_by(step as usize) {
                let length = step.min(at - offset);
                if step == BLOCK_BYTES && !is_intact(offset, length) {
                    is_damaged = true;
                    continue;
                }
                match intact.last_mut() {
                    Some(last) if last.offset + last.length == offset => last.length += length,
                    _ => intact.push(Segment { offset, length }),
                }
            }
        }
        Ok(is_damaged.then_some(intact))
    }

    /// The schedules of snapshots. Limited keys and earlier releases tell none.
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
