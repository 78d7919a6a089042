//! Files from the tree to this machine.
//!
//! The data goes to a hidden file beside the target, which then gets the target's name.

use super::copier::Copier;
use super::item::{Item, set_local};
use crate::cli::args::copy_path::Endpoint;
use crate::cli::modes;
use crate::client::{self, ATTEMPTS, TreePath};
use crate::machine::error::{Context, ExitResult};
use std::fs::File;
use std::io::{Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

impl Copier<'_> {
    /// Returns the size.
    pub async fn download(&self, from: &TreePath, to: &Path, item: &Item, is_named: bool) -> ExitResult<u64> {
        let failed = || format!("cannot write {}", Endpoint::Local(to.into()));
        let target = if is_named { modes::target(to).context(failed)? } else { to.into() };
        let existing = target.symlink_metadata().ok();
        let mut new = modes::copy_beside(&target, if self.preserve { 0o600 } else { item.mode }).context(failed)?;
        let size = self.read_into(new.as_file_mut(), from, &failed).await?;
        if self.preserve && existing.is_none_or(|existing| existing.nlink() == 1) {
            set_local(new.path(), item).and_then(|()| Ok(new.into_temp_path().persist(&target)?)).context(failed)?;
        } else if self.preserve {
            modes::install(new, &target).and_then(|()| set_local(&target, item)).context(failed)?;
        } else {
            modes::install(new, &target).context(failed)?;
        }
        Ok(size)
    }

    /// A file that changes meanwhile is copied again from its start.
    async fn read_into(&self, file: &mut File, from: &TreePath, failed: &impl Fn() -> String) -> ExitResult<u64> {
        let (mut reader, mut attempts) = (self.tree.open(from).await?, 1);
        loop {
            match reader.chunk().await {
                Ok(Some(chunk)) => file.write_all(&chunk).context(failed)?,
                Ok(None) => return Ok(reader.size()),
                Err(error) if error.kind() == client::ErrorKind::Changed && attempts < ATTEMPTS => {
                    file.set_len(0).and_then(|()| file.rewind()).context(failed)?;
                    (reader, attempts) = (self.tree.open(from).await?, attempts + 1);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}
