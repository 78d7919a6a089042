//! Adds, replaces and removes the names of an upload, and creates its directories.

use super::attributes::SavedAttributes;
use super::headroom::{Headroom, above_quota, too_many_names};
use super::tree::{Child, Created, Directory, TOP, Upload};
use crate::restore::steps::StepSender;
use crate::restore::tasks::{Failed, shortened};
use crate::{Client, Error, remove_entry};
use bytes::Bytes;
use keelfs_archive::ListedName;
use keelfs_base::limits::{EXCHANGED_NAME_BYTES, PATH_BYTES_MAX};
use keelfs_fs::*;
use keelfs_proxy::{Failure, ask};
use std::collections::{HashMap, HashSet};

const TOO_DEEP: &str =
    "the directories that the archive lacks for it have a path of more than 4095 bytes; pack them too";

/// A name that a task is about to create.
pub(super) struct NewName {
    parent: Created,
    name: Name,
    state: NameState,
}

/// What a name refers to in the cluster, before its task runs.
enum NameState {
    Free,
    TakenByFile,
}

/// What [`Upload::ensure_directory`] does if a file has the very path of the directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfFile {
    Replace,
    Fail,
}

impl NewName {
    /// Wait until the directory exists, and remove the file that still has the name.
    pub(super) async fn make_free(self, steps: &StepSender) -> Result<Location, Failure> {
        let location = Location { parent: *self.parent.wait().await, name: self.name };
        match self.state {
            NameState::Free => {}
            NameState::TakenByFile => steps.unlink(location.clone()).await?,
        }
        Ok(location)
    }
}

impl Upload {
    /// Give the file at this position the name `path` in memory, and create the missing directories above it. The
    /// caller's task creates the returned name in the cluster.
    pub(super) async fn name_file(&mut self, path: &[u8], file: usize) -> Result<NewName, Failed> {
        let parent_end = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
        let parent = self.ensure_directory(&path[..parent_end], IfFile::Fail).await?;
        self.insert_entry(parent, path, Child::File(file)).await
    }

    /// The position of the directory at this path. It is created if it is missing, and so are those above it.
    pub(super) async fn ensure_directory(&mut self, path: &[u8], if_file: IfFile) -> Result<usize, Failed> {
        let mut at = TOP;
        let mut end = 0;
        for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            let slash = usize::from(end > 0);
            end += slash + name.len();
            let rest = &path[end..];
            let may_replace_file = if_file == IfFile::Replace && rest.is_empty();
            at = match self.directories[at].entries.get(name) {
                Some(Child::Directory(subdirectory)) => *subdirectory,
                Some(Child::File(_)) if !may_replace_file => {
                    return Err(Failed::because(
                        &path[..end],
                        "it is a file or a symbolic link, and the archive has names below it",
                    ));
                }
                // Limit how many directories a single path in the archive can create.
                _ if rest.len() > PATH_BYTES_MAX => return Err(Failed::because(path, TOO_DEEP)),
                _ => self.make_directory(at, &path[..end]).await?,
            };
        }
        Ok(at)
    }

    /// Returns the position of the new directory.
    async fn make_directory(&mut self, parent: usize, path: &[u8]) -> Result<usize, Failed> {
        let directory = self.directories.len();
        let ino = Created::default();
        let metadata = SavedAttributes::of_new_directory();
        self.directories.push(Directory {
            ino: ino.clone(),
            path: shortened(path),
            entries: HashMap::new(),
            metadata,
            is_described: false,
        });
        let new_name = self.insert_entry(parent, path, Child::Directory(directory)).await?;

        let steps = self.steps.clone();
        let task = async move {
            let at = new_name.make_free(&steps).await?;
            let made = steps.make(at, NewNode::Directory, AttributeChanges::default(), Bytes::new()).await?;
            let _ = ino.set(made.ino);
            Ok(())
        };
        self.tasks.start_without_data(path.into(), task).await?;
        Ok(directory)
    }

    /// Enter a child into its parent in memory, under the last name of this path.
    async fn insert_entry(&mut self, parent: usize, path: &[u8], child: Child) -> Result<NewName, Failed> {
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        // The name is invalid if the path is empty.
        let valid = Name::new(name).map_err(|_| Failed::because(path, "the top of an archive must be a directory"))?;
        let old = self.directories[parent].entries.insert(name.into(), child);
        if old.is_some() {
            // What the replaced child has used is not given back, so the early check could refuse a tree that fits.
            self.headroom = None;
        }
        self.use_headroom(parent, name, child).map_err(|why| Failed { path: shortened(path), why })?;
        match old {
            Some(old) => self.begin_removal(parent, valid, old).await,
            None => Ok(NewName { parent: self.directories[parent].ino.clone(), name: valid, state: NameState::Free }),
        }
    }

    /// A directory is removed at once, with its content. The unlink of a file is left to the caller's task.
    async fn begin_removal(&mut self, parent: usize, name: Name, old: Child) -> Result<NewName, Failed> {
        let parent = self.directories[parent].ino.clone();
        let state = match old {
            Child::File(file) => {
                self.tasks.wait_for(self.files[file].last_task).await?;
                NameState::TakenByFile
            }
            Child::Directory(directory) => {
                // Any task may work below the directory.
                self.tasks.wait_for_all().await?;
                let Directory { ino, path, .. } = &self.directories[directory];
                let removed = remove_directory(&self.steps.client, &parent, &name, ino).await;
                removed.map_err(|failure| Failed { path: path.clone(), why: failure.into() })?;
                NameState::Free
            }
        };
        Ok(NewName { parent, name, state })
    }

    /// Remove the entries that an increment does not list, because they were deleted after the previous backup.
    pub(super) async fn remove_unlisted(&mut self, directory: usize, names: &[ListedName]) -> Result<(), Failed> {
        let kept: HashSet<&[u8]> = names.iter().map(|listed| &listed.name[..]).collect();
        let deleted: Vec<_> =
            self.directories[directory].entries.extract_if(|name, _| !kept.contains(&name[..])).collect();
        for (name, old) in deleted {
            // This cannot fail, because `insert_entry` admits only valid names.
            let Ok(name) = Name::new(&name) else { continue };
            let unlisted = self.begin_removal(directory, name, old).await?;
            let steps = self.steps.clone();
            let task = async move { unlisted.make_free(&steps).await.map(drop) };
            self.tasks.start_without_data(self.directories[directory].path.clone(), task).await?;
        }
        Ok(())
    }

    /// The error says which limit the new name exceeds.
    fn use_headroom(&mut self, parent: usize, name: &[u8], child: Child) -> Result<(), Error> {
        let Some(Headroom { name_bytes, files, bytes }) = &mut self.headroom else { return Ok(()) };
        if parent == TOP {
            *name_bytes = name_bytes.checked_sub(name.len() + EXCHANGED_NAME_BYTES).ok_or_else(too_many_names)?;
        }
        if let Child::File(file) = child {
            *bytes = bytes.checked_sub(self.files[file].bytes).ok_or_else(above_quota)?;
        }
        *files = files.checked_sub(1).ok_or_else(above_quota)?;
        Ok(())
    }
}

async fn remove_directory(client: &Client, parent: &Created, name: &Name, ino: &Created) -> Result<(), Failure> {
    let attributes = client.ask(ask::attributes(*ino.wait().await)).await?;
    let entry = DirectoryEntry { name: name.clone(), cookie: 0, attributes };
    remove_entry(client, *parent.wait().await, &entry).await
}
