//! Keeps a program's answer to a failed rename from bypassing the condition `replace-if`.
//!
//! Many libraries have a fallback for a failed rename, which would destroy the very update that the condition protects:
//!
//! * Python's `shutil.move` and Perl's `move` copy the source over the target.
//! * If that copy fails too, Perl removes a target that has changed meanwhile.
//! * Java's `Files.move` with `REPLACE_EXISTING` removes the target, and renames again.
//!
//! So the process whose rename has failed cannot remove the target. A *copier* cannot write, create or replace the
//! target either. That is each process whose group has since opened the source for reading: rsync and pipes read in one
//! process, and write in another. Both rules end when the condition is set again or removed, when the source is
//! deleted, or a minute after its last use. The source itself stays usable, because Java opens it to set its
//! attributes.
//!
//! Decision: a later command of a script, such as install(1), may remove the target before it becomes a copier. It may
//! then fill the free name, because a refusal would leave no file.

use crate::callers::UNKNOWN_THREAD;
use crate::callers::process::{Process, Ticks};
use crate::files::failed_renames::{FailedRename, Seen};
use crate::operations::call::Call;
use bytes::Bytes;
use fuser::Errno;
use keelfs_base::proc;
use keelfs_fs::syntax::{self, Virtual};
use keelfs_fs::{FileKind, Ino, Location, Name};
use keelfs_proxy::ask;
use std::ffi::OsStr;

/// The kernel follows no more symbolic links in one path.
const LINKS_MAX: usize = 40;

/// A request that gives a name to a file.
#[derive(Clone, Copy)]
pub(super) struct Naming {
    /// `None`: the file is new.
    pub file: Option<Ino>,
    /// The request replaces no file.
    pub is_free: bool,
}

impl Call {
    /// Whatever the error was, the program may now try its fallback.
    pub(super) async fn note_failed_rename(&self, source: Ino, target: Location) {
        if self.has_condition(source).await != Ok(false) {
            self.mounted.files.failed_renames().insert(source, target, self.process());
        }
    }

    /// A new condition has not failed yet.
    pub fn note_if_new_condition(&self, ino: Ino, name: &OsStr) {
        if syntax::virtual_name(name.as_encoded_bytes()).and_then(Virtual::named) == Some(Virtual::ReplaceIf) {
            self.mounted.files.failed_renames().remove(ino);
        }
    }

    /// `EBUSY` if a copier opens its target for writing.
    pub(super) async fn check_open_keeps_target(&self, ino: Ino, flags: i32) -> Result<(), Errno> {
        let failed_renames = self.mounted.files.failed_renames();
        let access = flags & libc::O_ACCMODE;
        if access != libc::O_WRONLY {
            failed_renames.note_reader(ino, || self.process_group());
        }
        if access == libc::O_RDONLY {
            return Ok(());
        }
        for rename in failed_renames.matching(|rename| rename.source != ino && !rename.readers.is_empty()) {
            // Boxed: most requests do not need this future.
            Box::pin(self.check_not_copying_to(ino, &rename)).await?;
        }
        Ok(())
    }

    async fn check_not_copying_to(&self, ino: Ino, rename: &FailedRename) -> Result<(), Errno> {
        let is_refused = self.is_copier(rename).await && self.may_be_found_at(ino, &rename.target).await?;
        if is_refused { self.refuse_if_conditional(rename.source).await } else { Ok(()) }
    }

    /// `EBUSY` if a copier gives the name of its target to a file without a condition.
    pub(super) async fn check_new_name_keeps_target(&self, at: &Location, naming: Naming) -> Result<(), Errno> {
        for rename in self.mounted.files.failed_renames().matching(|rename| rename.target == *at) {
            Box::pin(self.check_not_naming_copy(naming, &rename)).await?;
        }
        Ok(())
    }

    async fn check_not_naming_copy(&self, naming: Naming, rename: &FailedRename) -> Result<(), Errno> {
        let refills_removed_name = naming.is_free && rename.is_target_removed && !self.is_renamer(rename).await;
        if refills_removed_name || !self.is_copier(rename).await {
            return Ok(());
        }
        match naming.file {
            Some(file) if self.has_condition(file).await? => Ok(()),
            _ => self.refuse_if_conditional(rename.source).await,
        }
    }

    /// `EBUSY` if the caller's rename to this name has failed, or if the caller is a copier.
    pub(super) async fn check_removal_keeps_target(&self, at: &Location) -> Result<(), Errno> {
        let failed_renames = self.mounted.files.failed_renames();
        for rename in failed_renames.matching(|rename| rename.target == *at) {
            if self.is_renamer(&rename).await || self.is_copier(&rename).await {
                Box::pin(self.refuse_if_conditional(rename.source)).await?;
            }
        }
        failed_renames.note_removal(at);
        Ok(())
    }

    /// The request to open a file has no name. Whether the kernel may have reached this file through `name`.
    async fn may_be_found_at(&self, ino: Ino, name: &Location) -> Result<bool, Errno> {
        let Location { parent, mut name } = name.clone();
        for _ in 0..LINKS_MAX {
            let link = match self.ask_for_change(ask::lookup(parent, name)).await {
                Ok(found) if found.ino == ino => return Ok(true),
                Ok(found) if found.kind == FileKind::Symlink => found.ino,
                // The file may have been replaced since the kernel's lookup. A copy into it would seem to succeed.
                Ok(_) | Err(Errno::ENOENT | Errno::ESTALE) => {
                    return Ok(self.ask_for_change(ask::attributes(ino)).await?.nlink == 0);
                }
                Err(errno) => return Err(errno),
            };
            // Only the kernel can resolve a path, so a link to another directory may lead to any file.
            let Ok(next) = Name::new(&self.ask_for_change(ask::read_link(link)).await?) else { return Ok(true) };
            name = next;
        }
        Ok(true)
    }

    async fn refuse_if_conditional(&self, source: Ino) -> Result<(), Errno> {
        if !self.has_condition(source).await? {
            self.mounted.files.failed_renames().remove(source);
            return Ok(());
        }
        let message = "cannot overwrite or remove the target of a rename that has failed under keelfs.replace-if, \
                       because that would bypass the condition: first set that attribute of the source again, or \
                       delete the source";
        self.mounted.warnings.warn("replace-if", message);
        Err(Errno::EBUSY)
    }

    /// A deleted file has none.
    async fn has_condition(&self, ino: Ino) -> Result<bool, Errno> {
        let found = async {
            self.ask_for_change(ask::xattr(ino, Bytes::from_static(b"user.keelfs.replace-if"))).await?;
            self.ask_for_change(ask::attributes(ino)).await
        };
        match found.await {
            Err(Errno::NO_XATTR | Errno::ESTALE) => Ok(false),
            found => Ok(found?.nlink > 0),
        }
    }

    /// Go and Node.js change the thread between two calls, so a thread is not enough. All callers that `/proc` does not
    /// show count as one process.
    fn process(&self) -> Seen {
        Seen { id: proc::process_of(self.tid).unwrap_or(UNKNOWN_THREAD), at: Ticks::now() }
    }

    fn process_group(&self) -> Seen {
        Seen { id: proc::number(self.tid, "NSpgid:").unwrap_or(UNKNOWN_THREAD), at: Ticks::now() }
    }

    async fn is_renamer(&self, rename: &FailedRename) -> bool {
        is_among(self.process(), &[rename.renamer]).await
    }

    async fn is_copier(&self, rename: &FailedRename) -> bool {
        is_among(self.process_group(), &rename.readers).await
    }
}

async fn is_among(Seen { id, .. }: Seen, earlier: &[Seen]) -> bool {
    let Some(seen) = earlier.iter().find(|seen| seen.id == id).copied() else { return false };
    // A group has the id of its first process.
    let has_reused_id = move || Process::read(id).is_some_and(|process| process.started > seen.at);
    !tokio::task::spawn_blocking(has_reused_id).await.unwrap_or(false)
}
