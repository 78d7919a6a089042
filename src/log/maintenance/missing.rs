//! Finds files that somebody has deleted while the log is open.
//!
//! For example, an operator needs space, and deletes or empties the large files in a directory called `log`. The log
//! has its active segment open, and seldom reads the others. So the node keeps running, and nothing may fail until the
//! next start.
//!
//! The search only reads, and takes no lock for long. So the log itself may remove files during the search, and those
//! files must not be reported.
//!
//! Cost: one `stat` for each segment, so 16,000 for a terabyte.

use std::io::ErrorKind;
use std::sync::Arc;

use crate::Log;
use crate::error::StorageError;
use crate::segment::{Segment, segment_name};
use crate::snapshots::file::is_snapshot;

impl Log {
    /// A message that names a file which the next start would lack. `None`: all files are in their places.
    #[doc(hidden)]
    pub fn missing_file(&self) -> Result<Option<String>, StorageError> {
        let segments: Vec<Arc<Segment>> = self.shared.memory.lock().segments.values().cloned().collect();
        for segment in segments {
            let Some(loss) = self.loss_of(&segment)? else { continue };
            // The log may have removed the segment itself. But a segment gets its name before it enters `segments`, and
            // loses its name only after it has left `segments`.
            let is_in_use = self.shared.memory.lock().segments.contains_key(&segment.header.sequence);
            if is_in_use {
                return Ok(Some(format!("{} {loss}", segment.path)));
            }
        }

        // Look twice, because one listing can miss both a new snapshot and the one that it replaces.
        if self.lacks_snapshot()? && self.lacks_snapshot()? {
            return Ok(Some(format!("{} was deleted or emptied", self.shared.disk.path_of("snapshot-*"))));
        }
        Ok(None)
    }

    /// What has happened to the file of this segment, such as "was deleted". `None`: nothing.
    fn loss_of(&self, segment: &Segment) -> Result<Option<&'static str>, StorageError> {
        let sequence = segment.header.sequence;
        let is_active = {
            let memory = self.shared.memory.lock();
            if let Some(loss) = memory.lost_before_seal.get(&sequence) {
                return Ok(Some(loss));
            }
            sequence >= memory.active
        };
        // The writer appends to the open file, so the active segment must still be that very file. A sealed segment may
        // be replaced by a copy, so only its length is checked.
        let loss = if is_active {
            segment.loss()
        } else {
            segment.loss_by_length(self.shared.disk.cached_length(&segment_name(sequence)))
        };
        loss.map_err(|error| segment.io("find", error))
    }

    /// Whether the log is purged, and so needs a snapshot, but all snapshot files are missing or empty.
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
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(disk.io_error("find", name, error)),
            }
        }
        Ok(true)
    }
}
