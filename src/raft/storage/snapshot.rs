//! Raft snapshots: the whole state at one log index, in one file. "Snapshot" here never means one that a user takes of
//! the tree.
//!
//! The state is exported as a sequence of items of bounded size. So neither the file nor a transfer to another node
//! needs the whole encoded state in memory.

use crate::base::blocking::{blocking, io_error};
use crate::base::payload::{self, StoredMeta};
use crate::peers::messages::{self, push_item};
use bytes::{Bytes, BytesMut};
use keelfs_base::codec;
use keelfs_fs::{Importer, Item, LogIndex, State};
use keelfs_log::{Log, SnapshotId, SnapshotReader, StagedSnapshot, StorageError};
use std::collections::BTreeSet;
use std::io;
use std::iter::Peekable;
use tokio::sync::OwnedMutexGuard;

/// About how many bytes of items one message contains.
const MESSAGE_BYTES: usize = 1 << 20;

/// A snapshot, as openraft passes it from one of our functions to another.
pub enum SnapshotData {
    /// The newest snapshot in the directory of this log.
    OnDisk(Log),
    Received(Box<Received>),
}

/// A peer's snapshot that is ready to be installed.
pub struct Received {
    pub state: State,
    /// The indexes of the bodies whose absence must not fail the install ([`check_bodies`]).
    pub may_lack: BTreeSet<u64>,
    pub staged: StagedSnapshot,
    /// Keeps other tasks from freeing the fetched bodies until `state` is published.
    pub space: OwnedMutexGuard<()>,
}

/// Check that this node has the bodies to which the state refers, from the index `first` on.
///
/// `may_lack` lists the bodies that an [install](crate::repair::install) does not fetch: those that a peer has reported
/// as dead, and those of entries that this node has applied.
pub fn check_bodies(log: &Log, state: &State, first: LogIndex, may_lack: &BTreeSet<u64>) -> io::Result<()> {
    match state.live_bodies(first).find(|index| !may_lack.contains(&index.0) && !log.has_body(index.0)) {
        None => Ok(()),
        Some(index) => Err(io::Error::other(format!("the body of entry {} was lost during an install", index.0))),
    }
}

/// Write a state as the newest snapshot.
pub fn write(log: &Log, meta: &StoredMeta, state: &State) -> io::Result<()> {
    let encoded = payload::encode_formatted("snapshot meta", meta).map_err(io_error)?;
    let mut items = state.export().map(|item| encode(&item));
    log.write_snapshot(meta.last, encoded, &mut items).map_err(io_error)
}

/// Write a state of another node into a file with a temporary name.
pub fn stage(log: &Log, meta: &StoredMeta, state: &State) -> io::Result<StagedSnapshot> {
    let encoded = payload::encode_formatted("snapshot meta", meta).map_err(io_error)?;
    let mut items = state.export().map(|item| encode(&item));
    log.stage_snapshot(meta.last, encoded, &mut items).map_err(io_error)
}

pub fn encode(item: &Item) -> Result<Bytes, StorageError> {
    codec::encode("snapshot item", item).map(Bytes::from).map_err(|e| StorageError::Io {
        operation: "encode",
        file: "a snapshot".into(),
        source: io_error(e),
    })
}

/// The metadata of the newest snapshot. Fails if the snapshot does not cover all purged entries, which means that a
/// newer file is missing.
pub fn newest(log: &Log) -> io::Result<Option<StoredMeta>> {
    // The last purged entry must be read first. In the other order, this could find the snapshot at 100, while another
    // task writes one at 200 and purges up to 150. The snapshot at 200 would then seem to be missing.
    let purged = log.state().last_purged;
    let newest = log.newest_snapshot().map_err(io_error)?;
    log.check_coverage(purged, newest.as_ref().map(|id| id.last)).map_err(io_error)?;
    newest.map(|id| meta_of(&id)).transpose()
}

/// Verify the newest snapshot, and return its metadata and a reader of its items. Fails like [`newest`].
pub fn open(log: &Log) -> io::Result<Option<(StoredMeta, SnapshotReader)>> {
    let purged = log.state().last_purged;
    let reader = log.open_snapshot().map_err(io_error)?;
    log.check_coverage(purged, reader.as_ref().map(|reader| reader.last)).map_err(io_error)?;
    let Some(reader) = reader else { return Ok(None) };
    Ok(Some((meta_of(&reader.id())?, reader)))
}

fn meta_of(id: &SnapshotId) -> io::Result<StoredMeta> {
    let meta: StoredMeta = payload::decode_formatted("snapshot meta", &id.meta).map_err(io_error)?;
    if meta.last == id.last {
        Ok(meta)
    } else {
        Err(io::Error::other(format!("a snapshot of {:?} says that it is of {:?}", id.last, meta.last)))
    }
}

pub fn load(log: &Log) -> io::Result<Option<(StoredMeta, State)>> {
    let Some((meta, reader)) = open(log)? else { return Ok(None) };
    let mut importer = Importer::new();
    for item in reader {
        add(&mut importer, &item.map_err(io_error)?)?;
    }
    let state = finish(importer, &meta)?;
    Ok(Some((meta, state)))
}

/// Load the state of the newest snapshot of `source`. Unless `log` has that snapshot already, write it there too.
///
/// On a node, the two are the same log. They differ in openraft's tests, which pass a snapshot between two stores.
pub fn adopt(source: &Log, log: &Log) -> io::Result<State> {
    let (meta, state) = load(source)?.ok_or_else(|| io::Error::other("the snapshot is gone"))?;
    if newest(log)?.is_none_or(|own| own.last != meta.last) {
        write(log, &meta, &state)?;
    }
    Ok(state)
}

fn add(importer: &mut Importer, item: &Bytes) -> io::Result<()> {
    let item: Item = codec::decode("snapshot item", item).map_err(io_error)?;
    importer.add(item).map_err(io_error)
}

/// The next items, packed for one message. The result is empty if there are no more items.
pub fn next_items(items: &mut Peekable<impl Iterator<Item = Result<Bytes, StorageError>>>) -> io::Result<Bytes> {
    let mut body = BytesMut::new();
    while body.len() < MESSAGE_BYTES
        && let Some(item) = items.peek()
    {
        if let Ok(item) = item {
            let was_added = push_item(&mut body, item);
            if !was_added {
                // The item stays in `items` for the next message.
                break;
            }
        }
        if let Some(Err(error)) = items.next() {
            return Err(io_error(error));
        }
    }
    match items.peek() {
        Some(Ok(item)) if body.is_empty() => {
            Err(io::Error::other(format!("a snapshot item of {} bytes fits no frame", item.len())))
        }
        _ => Ok(body.freeze()),
    }
}

pub async fn import(mut importer: Importer, body: Bytes) -> io::Result<Importer> {
    blocking(move || {
        for item in messages::items(body).map_err(io_error)? {
            add(&mut importer, &item)?;
        }
        Ok(importer)
    })
    .await
}

pub fn finish(importer: Importer, meta: &StoredMeta) -> io::Result<State> {
    let state = importer.finish().map_err(io_error)?;
    if state.applied().0 == meta.last.index {
        Ok(state)
    } else {
        Err(io::Error::other(format!("a snapshot of {} holds a state at {}", meta.last.index, state.applied().0)))
    }
}
