//! Files from the tree to this machine.
//!
//! The data goes to a hidden file beside the target, which then gets the target's name.

use super::copier::Copier;
use super::item::{Item, set_local};
use super::unfinished::Unfinished;
use crate::cli::args::copy_path::Place;
use crate::cli::error::{CliResult, Context, ExitError};
use crate::fs::Ino;
use crate::volume::{Failure, Freshness};
use std::fs::{File, OpenOptions, Permissions};
use std::io::{ErrorKind, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::Path;

/// How much is read in one step, in bytes.
const STEP: u32 = 4 << 20;
/// How often a file that changes meanwhile is copied again from its start.
const ATTEMPTS: usize = 10;

impl Copier<'_> {
    /// Returns the size.
    pub async fn download(&self, from: &Place, to: &Path, item: &Item, is_named: bool) -> CliResult<u64> {
        let failed = || format!("cannot write {}", Place::Local(to.into()));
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
        let new = Unfinished::beside(&target);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(new.path()).context(failed)?;
        let size = self.read_into(&mut file, from, item.inode(), &failed).await?;
        let finished = match existing.filter(|existing| existing.is_file()) {
            _ if self.preserve => set_local(new.path(), item),
            Some(existing) => {
                // Only root can keep the owner of another user's file.
                let _ = chown(new.path(), Some(existing.uid()), Some(existing.gid()));
                file.set_permissions(Permissions::from_mode(existing.mode() & 0o777))
            }
            None => file.set_permissions(Permissions::from_mode(self.new_mode(item.mode))),
        };
        finished.and_then(|()| new.rename(&target)).context(failed)?;
        Ok(size)
    }

    async fn read_into(&self, file: &mut File, from: &Place, ino: Ino, failed: &impl Fn() -> String) -> CliResult<u64> {
        let unreadable = |failure: Failure| ExitError::call("read", from, &failure);
        // An open file keeps its content when it is removed or replaced. Only a session can have open files.
        self.tree.volume.session(self.tree.deadline()).await.map_err(unreadable)?;
        let opened = self.tree.volume.opened(ino).then(|| Opened { copier: self, ino });
        for _ in 0..ATTEMPTS {
            file.set_len(0).and_then(|()| file.rewind()).context(failed)?;
            let (mut offset, mut first) = (0, None);
            loop {
                let deadline = self.tree.deadline();
                let step = self.tree.volume.read_as(ino, offset, STEP, Freshness::Linearizable, deadline).await;
                let (head, piece) = step.map_err(unreadable)?;
                if *first.get_or_insert(head.version) != head.version {
                    break;
                }
                file.write_all(&piece).context(failed)?;
                offset += piece.len() as u64;
                if offset >= head.size || piece.is_empty() {
                    drop(opened);
                    return Ok(offset);
                }
            }
        }
        Err(ExitError::failed(format!("cannot copy {from}: it changes all the time")))
    }
}

/// A file of the tree that is in use here.
struct Opened<'a> {
    copier: &'a Copier<'a>,
    ino: Ino,
}

impl Drop for Opened<'_> {
    fn drop(&mut self) {
        self.copier.tree.volume.closed(self.ino);
    }
}
