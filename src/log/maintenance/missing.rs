//! Finds files that somebody has deleted while the log is open.
//!
//! For example, an owner needs space, and deletes the large files in a folder called `log`. The log has these files
//! open, so it still reads and writes them, and nothing fails until the next start.
//!
//! The search only reads, and takes no lock for long. So the log may remove files meanwhile, and these must not count.

use std::collections::BTreeSet;

use crate::Log;
use crate::error::StorageError;
use crate::segment::segment_name;
use crate::snapshots::file::is_snapshot;

impl Log {
    /// What the next start would lack, as a text for people. `None`: all files are in their places.
    #[doc(hidden)]
    pub fn missing_file(&self) -> Result<Option<String>, StorageError> {
        if let Some(segment) = self.missing_segment()? {
            return Ok(Some(segment));
        }
        // One listing can miss both a new snapshot and the one that it replaces.
        if self.lacks_snapshot()? && self.lacks_snapshot()? {
            return Ok(Some(format!("{} was deleted", self.shared.disk.path_of("snapshot-*"))));
        }
        self.replaced_segment()
    }

    /// A segment gets its name before the log uses it, and loses its name only afterwards.
    fn missing_segment(&self) -> Result<Option<String>, StorageError> {
        let mut unlisted: Vec<u32> = self.shared.memory.lock().segments.keys().copied().collect();
        let names = self.names()?;
        unlisted.retain(|sequence| !names.contains(&segment_name(*sequence)));
        let memory = self.shared.memory.lock();
        let missing = unlisted.into_iter().find(|sequence| memory.segments.contains_key(sequence));
        Ok(missing.map(|sequence| format!("{} was deleted", self.shared.disk.path_of(&segment_name(sequence)))))
    }

    fn lacks_snapshot(&self) -> Result<bool, StorageError> {
        let is_needed = self.state().last_purged.is_some();
        Ok(is_needed && !self.names()?.iter().any(|name| is_snapshot(name)))
    }

    /// Looks only at the active segment: a terabyte has 16,000 others, and the scrub reads them.
    fn replaced_segment(&self) -> Result<Option<String>, StorageError> {
        let active = {
            let memory = self.shared.memory.lock();
            memory.segments.get(&memory.active).cloned()
        };
        let Some(active) = active else { return Ok(None) };
        let has_name = active.file.has_name(&segment_name(active.header.sequence));
        let length = active.file.length();
        if self.shared.memory.lock().active != active.header.sequence {
            return Ok(None);
        }
        if !has_name.map_err(|error| active.io("find", error))? {
            return Ok(Some(format!("{} was replaced by another file", active.path)));
        }
        let is_truncated = length.map_err(|error| active.io("find", error))? < active.header.bytes;
        Ok(is_truncated.then(|| format!("{} was truncated", active.path)))
    }

    fn names(&self) -> Result<BTreeSet<String>, StorageError> {
        let disk = &self.shared.disk;
        let names = disk.list().map_err(|error| disk.io_error("list", "", error))?;
        Ok(names.into_iter().collect())
    }
}
