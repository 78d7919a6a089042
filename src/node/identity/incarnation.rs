//! The *incarnation*: the number of a node's last start.
//!
//! The cluster records that number too, as one way to recognize an old copy of a data directory
//! (`fs/commands/members.rs`).

use super::files::{failed, not_written, read_text, replace_synced, sync_directory};
use super::{DataDirectory, INCARNATION};
use crate::exit::{Exit, ExitError};
use crate::reserve::release_reserve;
use keelfs_log::is_full;

impl DataDirectory {
    /// Increment the number of starts, and return it. It is durable on return.
    pub(crate) fn count_start(&self) -> Result<u64, ExitError> {
        self.sync_parent();
        let file = self.path.join(INCARNATION);
        let next = self.next_start()?;
        let number = format!("{next}\n");
        let mut written = replace_synced(&file, number.as_bytes());
        if written.as_ref().is_err_and(is_full) {
            // A node must start on a full disk, because files can be deleted only while the cluster runs.
            let is_released = release_reserve(&self.path).is_ok();
            if is_released {
                written = replace_synced(&file, number.as_bytes());
            }
        }
        written.map_err(|e| not_written(&file, &e))?;
        self.fill_reserve();
        Ok(next)
    }

    pub(super) fn next_start(&self) -> Result<u64, ExitError> {
        let file = self.path.join(INCARNATION);
        let text = read_text(&file).map_err(|e| failed("read", &file, &e))?;
        let last: Option<u64> = text.strip_suffix('\n').and_then(|number| number.parse().ok());
        last.and_then(|last| last.checked_add(1)).ok_or_else(|| {
            let excerpt: String = text.chars().take(40).collect();
            let message = format!("cannot use {}: {excerpt:?} is not a number of starts", file.display());
            ExitError::new(Exit::Damaged, message)
        })
    }

    /// Whoever created the data directory may not have synced its parent, so a power failure could still delete the
    /// directory, with the node's votes. The node may lack permission to read the parent, so a failure is only logged.
    fn sync_parent(&self) {
        let path = std::fs::canonicalize(&self.path).unwrap_or_default();
        if let Some(parent) = path.parent()
            && let Err(e) = sync_directory(parent)
        {
            tracing::warn!("cannot sync {}: {e}", parent.display());
        }
    }
}
