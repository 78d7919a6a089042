//! Files from the tree to this machine.
//!
//! The data goes to a hidden file beside the target, which then gets the target's name.

use super::copier::Copier;
use super::item::{Item, hidden_beside, set_local};
use crate::cli::args::copy_path::Endpoint;
use crate::cli::error::{CliResult, Context, ExitError};
use crate::client::{self, ATTEMPTS, TreePath};
use std::fs::{File, OpenOptions, Permissions};
use std::io::{ErrorKind, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::Path;

impl Copier<'_> {
    /// Returns the size.
    pub async fn download(&self, from: &TreePath, to: &Path, item: &Item, is_named: bool) -> CliResult<u64> {
        let failed = || format!("cannot write {}", Endpoint::Local(to.into()));
        let existing = if is_named { std::fs::metadata(to) } else { std::fs::symlink_metadata(to) };
        let existing = match existing {
            Ok(existing) => Some(existing),
            Err(why) if why.kind() == ErrorKind::NotFound => None,
            Err(why) => return Err(why).context(failed),
        };
        if existing.as_ref().is_some_and(|existing| !existing.is_file() && !existing.is_symlink()) {
            return Err(ExitError::failed(format!("{}: it exists and is not a regular file", failed())));
        }
        let target = if is_named && existing.is_some() { to.canonicalize().context(failed)? } else { to.into() };
        let create = |path: &Path| OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        let mut new = hidden_beside(&target, create).context(failed)?;
        let size = self.read_into(new.as_file_mut(), from, &failed).await?;
        let finished = match existing.filter(|existing| existing.is_file()) {
            _ if self.preserve => set_local(new.path(), item),
            Some(existing) => {
                // Only root can keep the owner of another user's file.
                let _ = chown(new.path(), Some(existing.uid()), Some(existing.gid()));
                new.as_file().set_permissions(Permissions::from_mode(existing.mode() & 0o777))
            }
            None => new.as_file().set_permissions(Permissions::from_mode(self.new_mode(item.mode))),
        };
        finished.and_then(|()| Ok(new.into_temp_path().persist(&target)?)).context(failed)?;
        Ok(size)
    }

    /// A file that changes meanwhile is copied again from its start.
    async fn read_into(&self, file: &mut File, from: &TreePath, failed: &impl Fn() -> String) -> CliResult<u64> {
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
