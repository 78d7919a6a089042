//! Reads the tree of a stopped node from its log, without Raft and without a change on its disk, as `backup --data`
//! does.
//!
//! The log records only with a delay which entries are committed, so after a crash its last committed entries look
//! uncommitted. Leaving them out would lose acknowledged changes. Therefore all entries are applied, at the price that
//! the tree may contain a few last changes that were never committed. [`recover`](super::recover) does the same.
//!
//! Nothing is applied after an unreadable entry. Inode numbers follow from all earlier entries, so without that entry,
//! the numbers in later commands could refer to other files.

use super::base::blocking::io_error;
use super::base::errors::storage_error;
use super::base::payload::{Recorded, recorded};
use super::base::types::body_length;
use super::storage::snapshot;
use bytes::{Bytes, BytesMut};
use keelfs_fs::{Answer, FORMAT, Ino, LogIndex, Piece, Query, Stamp, State};
use keelfs_log::disk::read_only::ReadOnlyDisk;
use keelfs_log::{Entry, Log, Options, StorageError, Threading};
use std::io;
use std::path::Path;

/// The newest state of a stopped node, and the data of its files.
pub struct StoredTree {
    pub state: State,
    /// The damage found in the log, because of which the state may lack changes. Damage to the contents of files is not
    /// listed: only [`StoredTree::read`] notices it.
    pub damage: Vec<String>,
    /// The log ends in an incomplete write, as after a crash. A disk that has lost the end of the log looks the same.
    /// Always `false` for a log that had to be salvaged.
    pub is_torn: bool,
    log: Log,
}

impl StoredTree {
    /// Open the log in `directory`, and replay it. A damaged log gives what is left of the tree. No node may use the
    /// directory meanwhile.
    pub fn open(directory: &Path) -> io::Result<StoredTree> {
        // Nothing is written, so the log needs no thread for its writer.
        let options = Options { threading: Threading::Pumped, cache_bytes: 0, ..Options::default() };
        let disk = ReadOnlyDisk::open(directory)?;
        let first_damage = match StoredTree::open_intact(disk, options.clone()) {
            Err(error) if is_damage(&error) => error.to_string(),
            result => return result,
        };

        let (log, found) = Log::salvage(ReadOnlyDisk::open(directory)?, options).map_err(io_error)?;
        let mut damage = vec![first_damage.clone()];
        damage.extend(found.iter().map(StorageError::to_string).filter(|text| *text != first_damage));
        StoredTree::replay(log, damage)
    }

    fn open_intact(disk: ReadOnlyDisk, options: Options) -> io::Result<StoredTree> {
        let (log, is_torn) = Log::inspect(disk, options).map_err(io_error)?;
        let tree = StoredTree::replay(log, Vec::new())?;
        Ok(StoredTree { is_torn, ..tree })
    }

    /// Load the newest Raft snapshot, and apply the later entries up to the first unreadable one, which is added to
    /// `damage`. The caller must set `is_torn`.
    pub(crate) fn replay(log: Log, mut damage: Vec<String>) -> io::Result<StoredTree> {
        let (mut state, first) = match snapshot::load(&log)? {
            None => (State::new(), 0),
            // The node has stopped after it stored a peer's Raft snapshot, and before it purged its old entries. These
            // entries do not continue the snapshot's state.
            Some((meta, state)) if log.entry_id(meta.last.index) != Some(meta.last) => {
                return Ok(StoredTree { state, damage, is_torn: false, log });
            }
            Some((meta, state)) => (state, meta.last.index + 1),
        };
        let end = log.state().last.map_or(0, |last| last.index + 1);
        let with_bodies = false;
        // Read one entry at a time, so that all entries before an unreadable one are applied. The log returns the first
        // entry of a range whatever the limit is.
        let bytes_max = 0;
        for index in first..end {
            match log.entries(index, index + 1, bytes_max, with_bodies) {
                Ok(entries) => {
                    for entry in &entries {
                        apply(&mut state, entry)?;
                    }
                }
                Err(error) => {
                    damage.push(format!("{error}, so the later entries up to {} cannot be used", end - 1));
                    break;
                }
            }
        }
        Ok(StoredTree { state, damage, is_torn: false, log })
    }

    /// Up to `length` bytes of a file from `offset`. Fails if any of them is damaged.
    pub fn read(&self, ino: Ino, offset: u64, length: u32) -> io::Result<Bytes> {
        let query = Query::Content { ino, offset, length: length.into() };
        let Answer::Content(content) = self.state.answer(&query).map_err(io_error)? else {
            return Err(io::Error::other("the state does not tell where the data is"));
        };
        let mut bytes = BytesMut::new();
        for piece in content.pieces {
            match piece {
                Piece::Hole { length } => bytes.resize(bytes.len() + length as usize, 0),
                Piece::Body { index, offset, length } => {
                    bytes.extend_from_slice(&self.log.read_body(index.0, offset, length).map_err(io_error)?);
                }
            }
        }
        Ok(bytes.freeze())
    }
}

/// Whether salvaging the log may help.
fn is_damage(error: &io::Error) -> bool {
    match storage_error(error) {
        Some(StorageError::Damaged { .. }) => true,
        Some(StorageError::Io { source, .. }) => source.kind() != io::ErrorKind::PermissionDenied,
        _ => false,
    }
}

/// Apply one stored entry, as the state machine of a running node does.
fn apply(state: &mut State, entry: &Entry) -> io::Result<()> {
    let index = LogIndex(entry.id.index);
    match recorded(&entry.command).map_err(io_error)? {
        Recorded::Blank => state.skip(index),
        Recorded::Membership(members) => state.set_members(index, &members.ids()),
        Recorded::Command(stamped) => {
            let stamp = Stamp { index, cluster: stamped.cluster, wall: stamped.wall };
            // A refusal is a result like any other.
            let _ = state.apply(stamp, &stamped.request, body_length(&entry.body).into());
        }
    }
    // The entry may have raised the format, so that later entries follow rules that this build does not know.
    if state.format() > FORMAT {
        let found = state.format();
        return Err(io::Error::other(format!(
            "it has format {found}, and this build reads up to {FORMAT}: upgrade keelfs"
        )));
    }
    Ok(())
}
