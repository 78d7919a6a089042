//! Finds files that somebody has deleted while the log is open.
//!
//! The log keeps the active segment open, and seldom reads the sealed ones. So the node keeps running, and might find
//! the loss only at its next start. The search does not block the log, which may remove files itself meanwhile.
//!
//! Cost: one `stat` for each segment, so 16,000 for a terabyte.

use std::io::ErrorKind;
use std::sync::Arc;

use crate::Log;
use crate::error::StorageError;
use crate::segment::{Loss, Segment, segment_name};
use crate::snapshots::file::is_snapshot;

impl Log {
    /// A message that names a file which the next start would lack. `None`: all files are in their places.
    #[doc(hidden)]
    pub fn missing_file(&self) -> Result<Option<String>, StorageError> {
        let segments: Vec<Arc<Segment>> = self.shared.memory.lock().segments.values().cloned().collect();
        for segment in segments {
            let Some(loss) = self.loss_of(&segment)? else { continue };
            // The log takes a segment out of `memory.segments` before it removes the file. So if the segment is still
            // there, somebody else has caused the loss.
            let is_in_use = self.shared.memory.lock().segments.contains_key(&segment.header.sequence);
            if is_in_use {
                return Ok(Some(format!("{} {}", segment.path, loss.description())));
            }
        }

        // One look can fail although nothing is lost: it lists the old Raft snapshot, the log then publishes a new one
        // and removes the old one, and the listed file is not found. A second look lists the new file.
        if self.lacks_snapshot()? && self.lacks_snapshot()? {
            return Ok(Some(format!("{} was deleted or emptied", self.shared.disk.path_of("snapshot-*"))));
        }
        Ok(None)
    }

    fn loss_of(&self, segment: &Segment) -> Result<Option<Loss>, StorageError> {
        let sequence = segment.header.sequence;
        let is_active = {
            let memory = self.shared.memory.lock();
            // Sealing restores the length of a truncated file, so the writer has checked before.
            if let Some(loss) = memory.lost_before_seal.get(&sequence) {
                return Ok(Some(*loss));
            }
            sequence >= memory.active
        };
        // Somebody may also have replaced the file by a copy. For the active segment that is a loss, because the writer
        // keeps appending to the old file. A sealed segment gets no more records, so only its length is checked.
        let loss = if is_active {
            segment.loss()
        } else {
            segment.loss_by_length(self.shared.disk.cached_length(&segment_name(sequence)))
        };
        loss.map_err(|error| segment.io("find", error))
    }

    /// Whether all Raft snapshot files are missing or empty, although entries are purged.
    fn lacks_snapshot(&self) -> Result<bool, StorageError> {
        if self.state().last_purged.is_none() {
            return Ok(false);
        }
        let disk = &self.shared.disk;
        let names = disk.list().map_err(|error| disk.io_error("list", "", error))?;
        for name in names.iter().filter(|name| is_snapshot(name)) {
            match disk.cached_length(name) {
                Ok(0) => {}
                Ok(_) => return Ok(false),
                // Removed since the listing.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(disk.io_error("find", name, error)),
            }
        }
        Ok(true)
    }
}
