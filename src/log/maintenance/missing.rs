//! Finds files that somebody has deleted while the log is open.
//!
//! For example, an owner needs space, and deletes or empties the large files in a folder called `log`. The log has its
//! active segment open, and seldom reads the others. So it goes on, and nothing may fail until the next start.
//!
//! The search only reads, and takes no lock for long. So the log may remove files meanwhile, and these must not count.
//!
//! Cost: one `stat` for each segment, so 16,000 for a terabyte.

use std::io::ErrorKind;
use std::sync::Arc;

use crate::Log;
use crate::error::StorageError;
use crate::segment::{Segment, segment_name};
use crate::snapshots::file::is_snapshot;

impl Log {
    /// What the next start would lack, as a text for people. `None`: all files are in their places.
    #[doc(hidden)]
    pub fn missing_file(&self) -> Result<Option<String>, StorageError> {
        let segments: Vec<Arc<Segment>> = self.shared.memory.lock().segments.values().cloned().collect();
        for segment in segments {
            let loss = self.loss_of(&segment)?;
            // A segment gets its name before the log uses it, and loses its name only afterwards.
            let is_in_use = || self.shared.memory.lock().segments.contains_key(&segment.header.sequence);
            if let Some(loss) = loss.filter(|_| is_in_use()) {
                return Ok(Some(format!("{} {loss}", segment.path)));
            }
        }
        // One listing can miss both a new snapshot and the one that it replaces.
        if self.lacks_snapshot()? && self.lacks_snapshot()? {
            return Ok(Some(format!("{} was deleted or emptied", self.shared.disk.path_of("snapshot-*"))));
        }
        Ok(None)
    }

    fn loss_of(&self, segment: &Segment) -> Result<Option<&'static str>, StorageError> {
        let sequence = segment.header.sequence;
        let is_active = {
            let memory = self.shared.memory.lock();
            if let Some(loss) = memory.lost_before_seal.get(&sequence) {
                return Ok(Some(loss));
            }
            sequence >= memory.active
        };
        // A copy of a sealed segment is as good as the original.
        let loss = if is_active {
            segment.loss()
        } else {
            segment.loss_by_length(self.shared.disk.cached_length(&segment_name(sequence)))
        };
        loss.map_err(|error| segment.io("find", error))
    }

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
