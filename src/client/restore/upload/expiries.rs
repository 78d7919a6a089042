//! Decides which expiries the restored inodes get.
//!
//! A *saved folder* is a folder for temporary files that the archive or the snapshot describes. Its files keep what
//! they had there. At another path than the saved one, all other files lose the deadline of their former folder, and
//! get that of the folder in which they arrive, as in a move.

use super::attributes::SavedAttributes;
use super::names::IfFile;
use super::tree::{Child, Directory, TOP, Upload};
use crate::expiry::is_folder;
use crate::restore::effects::join_name;
use crate::restore::renewed::{Expired, NameKind, is_due, is_of_folder};
use crate::restore::steps::{self, is_virtual};
use crate::restore::tasks::Failed;
use bytes::Bytes;
use keelfs_fs::syntax::Virtual;
use keelfs_fs::{ExpiryChange, Ino};
use std::collections::HashSet;

impl Directory {
    fn is_saved_folder(&self) -> bool {
        self.is_described && is_folder(&self.metadata.xattrs)
    }
}

impl Upload {
    /// Let the directory at `path` stand in for a live folder, to which only missing names are added.
    pub async fn stand_in_for_folder(&mut self, path: &[u8], default_ttl: Vec<(Bytes, Bytes)>) -> Result<(), Failed> {
        let directory = self.ensure_directory(path, IfFile::Fail).await?;
        self.directories[directory].metadata.xattrs = default_ttl;
        Ok(())
    }

    pub(super) fn describe_directory(&mut self, directory: usize, metadata: SavedAttributes) {
        self.directories[directory].metadata = metadata;
        self.directories[directory].is_described = true;
    }

    /// Call this after the last archive.
    pub fn choose_expiries(&mut self) -> Expired {
        let top = &mut self.directories[TOP];
        if !self.expiry_rules.kept_default_ttl.is_empty() && steps::default_ttl(&top.metadata.xattrs).is_empty() {
            top.metadata.xattrs.append(&mut self.expiry_rules.kept_default_ttl);
            top.is_described = false;
        }

        if self.expiry_rules.inherits {
            let (in_saved_folders, outside) = self.split_by_saved_folders();
            for child in outside.difference(&in_saved_folders) {
                self.drop_folder_deadline(*child);
            }
            for child in outside.intersection(&in_saved_folders) {
                self.extend_folder_deadline(*child);
            }
        }
        self.expired()
    }

    fn expired(&self) -> Expired {
        let mut expired = Expired::default();
        let mut unvisited = vec![(Vec::new(), Child::Directory(TOP), self.expiry_rules.keeps_folder_deadlines)];
        while let Some((path, child, is_in_folder)) = unvisited.pop() {
            let is_due = is_due(self.expiry_of(child), is_in_folder);
            let Child::Directory(directory) = child else {
                expired.note(path, NameKind::Other, is_due);
                continue;
            };
            let Directory { entries, metadata, .. } = &self.directories[directory];
            let has_entries_in_folder = is_in_folder || is_folder(&metadata.xattrs);
            for (name, entry) in entries {
                unvisited.push((join_name(&path, name), *entry, has_entries_in_folder));
            }
            expired.note(path, NameKind::Directory, is_due);
        }
        expired
    }

    fn expiry_of(&self, child: Child) -> Option<ExpiryChange> {
        match child {
            Child::File(file) => self.files[file].expiry,
            Child::Directory(directory) => steps::expiry(&self.directories[directory].metadata.xattrs).ok()?,
        }
    }

    /// The inodes with a name in a saved folder, and those with a name elsewhere.
    fn split_by_saved_folders(&self) -> (HashSet<Child>, HashSet<Child>) {
        let mut inside = HashSet::new();
        let mut outside = HashSet::new();
        let mut unvisited = vec![(Child::Directory(TOP), false)];
        while let Some((child, is_inside)) = unvisited.pop() {
            let side = if is_inside { &mut inside } else { &mut outside };
            side.insert(child);
            if let Child::Directory(directory) = child {
                let directory = &self.directories[directory];
                let has_entries_inside = is_inside || directory.is_saved_folder();
                unvisited.extend(directory.entries.values().map(|entry| (*entry, has_entries_inside)));
            }
        }
        (inside, outside)
    }

    fn drop_folder_deadline(&mut self, child: Child) {
        if !is_of_folder(self.expiry_of(child)) {
            return;
        }
        match child {
            // The file has a provisional deadline, which must be removed.
            Child::File(file) => self.files[file].expiry = Some(ExpiryChange::Clear),
            Child::Directory(directory) => {
                self.directories[directory].metadata.xattrs.retain(|(name, _)| !is_virtual(name, Virtual::Expires));
            }
        }
    }

    /// For a file with one name in a saved folder, and another that arrives in the folder of the target. The second
    /// name gets that folder's full time, and a file has only one deadline.
    fn extend_folder_deadline(&mut self, child: Child) {
        if let (Child::File(file), Some(seconds)) = (child, self.expiry_rules.seconds_of_folder)
            && let Some(ExpiryChange::InsideAt { unix_seconds }) = &mut self.files[file].expiry
        {
            *unix_seconds = steps::unix_now().saturating_add(seconds).max(*unix_seconds);
        }
    }

    /// The directories below which restored inodes inherit an expiry: the top, and the stand-ins for live folders.
    pub(super) fn inheriting_directories(&self) -> Vec<Ino> {
        let inherits = |(position, directory): &(usize, &Directory)| {
            let is_start = *position == TOP || is_folder(&directory.metadata.xattrs);
            self.expiry_rules.inherits && is_start && !directory.is_saved_folder()
        };
        let directories = self.directories.iter().enumerate().filter(inherits);
        directories.filter_map(|(_, directory)| directory.ino.get().copied()).collect()
    }
}
