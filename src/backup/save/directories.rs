//! Walks through the directories of a backup, depth first, and writes each into the archive.

use super::read_ahead::prefetch;
use super::walk::{Error, FirstName, Walk, is_socket, member};
use futures_util::{StreamExt, stream};
use keelfs_archive::MemberKind;
use keelfs_client::restore::{in_task, join};
use keelfs_fs::{Attributes, DirectoryEntry, FileKind, Ino};
use keelfs_proxy::ask;
use std::vec::IntoIter;

const FILES_AHEAD: usize = 64;

/// A directory whose entries are being written.
struct OpenDirectory {
    pub(super) path: Vec<u8>,
    scope: Scope,
    pub(super) ino: Ino,
    /// The cookie of the last entry that was listed, or 0 before the first page.
    after: u64,
    /// The subdirectories in the current page that are still to be written.
    subdirectories: IntoIter<DirectoryEntry>,
}

/// Which names at and below a directory are written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// This is a full backup, or the directory or one above it was moved.
    Everything,
    OnlyChanges,
}

impl Walk<'_, '_> {
    pub(super) async fn run(&mut self) -> Result<(), Error> {
        let failed = |failure| Error::Call(self.top.clone(), failure);
        let top = self.source.resolve(self.top).await.map_err(failed)?;
        if top.kind != FileKind::Directory {
            return Err(Error::NotDirectory);
        }
        let is_moved = self.is_in_moved_directory(top.ino).await.map_err(failed)?;
        let scope = if is_moved || self.since.is_none() { Scope::Everything } else { Scope::OnlyChanges };

        // The directories from the top down to the current one.
        let mut stack = vec![self.open_directory(top, Vec::new(), scope).await?];
        while let Some(directory) = stack.last_mut() {
            if let Some(entry) = directory.subdirectories.next() {
                let path = join(&directory.path, &entry);
                let subdirectory = self.open_directory(entry.attributes, path, directory.scope).await?;
                stack.push(subdirectory);
                continue;
            }

            let page = self.source.next_page(directory.ino, &mut directory.after).await;
            let Some(page) = page.map_err(|failure| self.failed(&directory.path, failure))? else {
                stack.pop();
                continue;
            };
            let (subdirectories, files): (Vec<_>, Vec<_>) =
                page.into_iter().partition(|entry| entry.attributes.kind == FileKind::Directory);
            directory.subdirectories = subdirectories.into_iter();
            self.write_files(directory, files).await?;
        }
        Ok(())
    }

    /// Writes the directory's member if it belongs to the backup.
    async fn open_directory(
        &mut self,
        found: Attributes,
        path: Vec<u8>,
        inherited_scope: Scope,
    ) -> Result<OpenDirectory, Error> {
        let failed = |failure| self.failed(&path, failure);
        let details = self.source.ask(ask::details(found.ino)).await.map_err(failed)?;
        let is_moved = self.since.is_some_and(|since| details.moved > since);
        let scope = if is_moved { Scope::Everything } else { inherited_scope };

        let is_increment = self.since.is_some();
        let listing = if is_increment { Some(self.list_directory(found.ino).await.map_err(failed)?) } else { None };

        // An unchanged directory is written too if one of its files is. When tar extracts that file, the directory's
        // modification time changes, and the directory's member lets tar set the time back.
        let has_included_files = listing.as_ref().is_some_and(|listing| listing.has_included_files);
        let is_top = path.is_empty();
        let belongs_to_backup = match scope {
            Scope::Everything => true,
            Scope::OnlyChanges if is_top => true,
            Scope::OnlyChanges => self.has_changed(&found) || has_included_files,
        };
        if belongs_to_backup {
            let names = listing.map(|listing| listing.names);
            let member = member(path.clone(), &found, &details, MemberKind::Directory { names });
            self.writer.member(&member)?;
        }
        Ok(OpenDirectory { path, scope, ino: found.ino, after: 0, subdirectories: Vec::new().into_iter() })
    }

    /// Write those of these entries that belong to the backup. None of them is a directory.
    async fn write_files(&mut self, directory: &OpenDirectory, entries: Vec<DirectoryEntry>) -> Result<(), Error> {
        let mut wanted = Vec::new();
        for entry in entries {
            if is_socket(&entry) {
                self.omitted.sockets += 1;
            } else if directory.scope == Scope::Everything || self.is_included(&entry.attributes) {
                wanted.push(entry);
            } else if entry.attributes.nlink > 1 {
                // An earlier archive has this unchanged file. Remember the name, so that a further name below a moved
                // directory can be written as a link.
                let first = FirstName { path: join(&directory.path, &entry), is_written: false };
                self.first_names.entry(entry.attributes.ino).or_insert(first);
            }
        }

        let source = self.source;
        let read_ahead = |entry: DirectoryEntry| {
            let source = source.clone();
            in_task(async move {
                let prefetched = prefetch(&source, &entry).await;
                (entry, prefetched)
            })
        };
        let mut files = stream::iter(wanted).map(read_ahead).buffered(FILES_AHEAD);
        while let Some((entry, prefetched)) = files.next().await {
            let path = join(&directory.path, &entry);
            let prefetched = prefetched.map_err(|failure| self.failed(&path, failure))?;
            self.write_file(path, prefetched).await?;
        }
        Ok(())
    }
}
