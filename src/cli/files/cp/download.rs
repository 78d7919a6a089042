//! Copies a file from the tree to this machine.

use super::copier::Copier;
use super::item::FileInfo;
use super::preserve::set_local;
use crate::cli::args::copy_path::Endpoint;
use crate::cli::modes;
use keelfs_client::{ATTEMPTS, TreePath};
use keelfs_machine::error::{Context, ExitResult};
use std::fs::File;
use std::io::{Seek, Write};
use std::path::Path;

impl Copier<'_> {
    /// Copies one file, and returns its size. A symbolic link at `to` is followed if `is_named`, and otherwise
    /// replaced.
    pub async fn download(&self, from: &TreePath, to: &Path, item: &FileInfo, is_named: bool) -> ExitResult<u64> {
        let failed = || format!("cannot write {}", Endpoint::Local(to.into()));
        let target = if is_named { modes::target(to).context(failed)? } else { to.into() };
        let must_keep_inode = target.symlink_metadata().is_ok_and(|old| modes::must_keep_inode(&target, &old));

        let preserved = self.preserved(&Endpoint::Tree(from.clone()), item).await?;
        let mode = if self.preserve { 0o600 } else { item.mode };
        let mut copy = modes::copy_beside(&target, mode).context(failed)?;
        let size = self.read_into(copy.as_file_mut(), from, &failed).await?;

        let Some(preserved) = &preserved else {
            modes::install(copy, &target).context(failed)?;
            return Ok(size);
        };
        if must_keep_inode {
            // `install` discards the copy, so it is the target that needs the attributes of the source.
            modes::install(copy, &target).context(failed)?;
            set_local(&target, preserved).context(failed)?;
        } else {
            // The copy needs nothing from the file that it replaces, so a plain rename is enough.
            let set = set_local(copy.path(), preserved);
            // As with cp(1), the content arrives even on a file system without access lists. The copy stays private.
            if set.as_ref().err().is_none_or(|why| why.raw_os_error() == Some(libc::EOPNOTSUPP)) {
                copy.into_temp_path().persist(&target).map_err(std::io::Error::from).context(failed)?;
            }
            set.context(|| format!("cannot set the attributes of {}", target.display()))?;
        }
        Ok(size)
    }

    /// Returns the size. A source that changes meanwhile is copied again from its start.
    async fn read_into(&self, file: &mut File, from: &TreePath, failed: &impl Fn() -> String) -> ExitResult<u64> {
        let mut reader = self.tree.open(from).await?;
        let mut attempts = 1;
        loop {
            match reader.chunk().await {
                Ok(Some(chunk)) => file.write_all(&chunk).context(failed)?,
                Ok(None) => return Ok(reader.size()),
                Err(error) if error.kind() == keelfs_client::ErrorKind::Changed && attempts < ATTEMPTS => {
                    file.set_len(0).and_then(|()| file.rewind()).context(failed)?;
                    reader = self.tree.open(from).await?;
                    attempts += 1;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}
