//! The files of Raft snapshots, and the search for the newest valid one.
//!
//! A crash must not leave the node without a valid snapshot. So a snapshot is first *staged*: written and synced under
//! a temporary name. Then it is *published*: it is renamed, the directory is synced, and only then are older snapshots
//! removed.
//!
//! A crash just before that removal leaves an older snapshot, which is used if the newest one is damaged. But the
//! damage may be near the end of the file, and a caller that has consumed items cannot switch to another snapshot. So
//! [`open_newest`] first verifies the whole file. The file is therefore read twice, the second time usually from the
//! page cache.
//!
//! | file | what it holds |
//! |---|---|
//! | `layout` | the names and the bytes of the files |
//! | `write` | staging a snapshot under a temporary name, and publishing it |
//! | `read` | streaming and verifying the items of a file |

mod layout;
mod read;
mod write;

pub use layout::{SnapshotId, is_snapshot, own_name, received_name};
pub use read::SnapshotReader;
pub use write::{StagedSnapshot, stage};

use crate::disk::Disk;
use crate::entry::EntryId;
use crate::error::StorageError;

pub struct NewestSnapshot {
    pub reader: Option<SnapshotReader>,
    /// If newer snapshots were skipped because they are damaged: the error of the newest one.
    pub skipped_damage: Option<StorageError>,
}

/// The last entry of the newest valid snapshot.
pub fn newest_snapshot(disk: &dyn Disk) -> Result<Option<EntryId>, StorageError> {
    let newest = open_newest(disk)?;
    Ok(newest.reader.map(|reader| reader.last))
}

pub fn open_newest(disk: &dyn Disk) -> Result<NewestSnapshot, StorageError> {
    // The names are sorted, and their indexes have a fixed width. So the last name is the newest snapshot.
    let names = disk.list().map_err(|e| disk.io_error("list", "", e))?;
    let mut skipped_damage = None;
    for name in names.iter().rev().filter(|name| is_snapshot(name)) {
        match open_verified(disk, name) {
            Ok(reader) => return Ok(NewestSnapshot { reader: Some(reader), skipped_damage }),
            Err(error @ StorageError::Damaged { .. }) => {
                tracing::warn!(%error, "skipped a damaged snapshot");
                skipped_damage.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(NewestSnapshot { reader: None, skipped_damage })
}

/// Open the newest snapshot file, damaged or not, for [`SnapshotReader::verify`]. All reads bypass the page cache.
pub fn open_unverified(disk: &dyn Disk) -> Result<Option<SnapshotReader>, StorageError> {
    let names = disk.list().map_err(|e| disk.io_error("list", "", e))?;
    let Some(name) = names.iter().rfind(|name| is_snapshot(name)) else { return Ok(None) };
    SnapshotReader::open_past_cache(disk, name).map(Some)
}

fn open_verified(disk: &dyn Disk, name: &str) -> Result<SnapshotReader, StorageError> {
    SnapshotReader::open(disk, name)?.verify()?;
    SnapshotReader::open(disk, name)
}
