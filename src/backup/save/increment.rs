//! Decides which names belong to an increment:
//!
//! * All names of an inode that has changed. A rename or a new link counts as a change of the inode.
//! * Everything below a directory that was moved ([`Details::moved`]). The inodes there have not changed, but the
//!   earlier backup has them at other paths.
//! * With each directory that is written, the list of all its names. A restore deletes the names that the list lacks.
//!
//! Hard links can add further names: see `is_included`.
//!
//! [`Details::moved`]: keelfs_fs::Details::moved

use super::walk::{Walk, is_socket};
use keelfs_archive::ListedName;
use keelfs_fs::{Attributes, DirectoryEntry, FileKind, Ino};
use keelfs_proxy::{Failure, ask};

pub(super) struct Listing {
    /// Sorted, and without sockets.
    pub(super) names: Vec<ListedName>,
    /// Whether any file among them [belongs to the increment](Walk::is_included).
    pub(super) has_included_files: bool,
}

impl Walk<'_, '_> {
    /// Whether a file belongs to the backup even if no directory above it was moved. It does if it has changed, or if
    /// this archive already has the file under another name.
    ///
    /// The second rule keeps hard links together. Suppose that an unchanged file has the name `moved/a` below a moved
    /// directory, and the name `old/b` elsewhere. `first_names` records which of them the walk has found first:
    ///
    /// * `old/b`: it is not written, because an earlier archive has it. `moved/a` is written as a link to `old/b`.
    /// * `moved/a`: it is written with its data, so a restore creates a new inode. `old/b` must then be written too, as
    ///   a link to `moved/a`. Otherwise it would keep the inode from the earlier archive.
    pub(super) fn is_included(&self, file: &Attributes) -> bool {
        self.has_changed(file) || self.first_names.get(&file.ino).is_some_and(|first| first.is_written)
    }

    pub(super) fn has_changed(&self, found: &Attributes) -> bool {
        self.since.is_none_or(|since| found.change > since)
    }

    /// If `top` or a directory above it was moved, the earlier backup may have saved another directory at the same
    /// path. The increment must then contain everything.
    pub(super) async fn is_in_moved_directory(&self, top: Ino) -> Result<bool, Failure> {
        let Some(since) = self.since else { return Ok(false) };
        let mut at = top;
        loop {
            if self.source.ask(ask::details(at)).await?.moved > since {
                return Ok(true);
            }
            if at == self.source.root() {
                return Ok(false);
            }
            at = self.source.ask(ask::parent(at)).await?.ino;
        }
    }

    pub(super) async fn list_directory(&self, ino: Ino) -> Result<Listing, Failure> {
        let mut names = Vec::new();
        let mut has_included_files = false;
        let mut after = 0;
        while let Some(page) = self.source.next_page(ino, &mut after).await? {
            for DirectoryEntry { name, attributes, .. } in page.iter().filter(|entry| !is_socket(entry)) {
                let is_directory = attributes.kind == FileKind::Directory;
                has_included_files |= !is_directory && self.is_included(attributes);
                names.push(ListedName { name: name.as_bytes().to_vec(), is_directory });
            }
        }
        names.sort();
        Ok(Listing { names, has_included_files })
    }
}
