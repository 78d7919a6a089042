//! Removing files and directories.

use super::calls::{Client, Pages};
use super::error::Result;
use super::path::TreePath;
use crate::fs::{Command, DirectoryEntry, FileKind, Ino, Location, Name, Refusal};
use crate::proxy::{Failure, ask};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::HashMap;
use std::path::Path;

/// Commands in flight.
const AT_ONCE: usize = 128;

/// A name that is to be removed.
struct Removal {
    parent: Ino,
    name: Name,
    ino: Ino,
    kind: FileKind,
    /// The number of the listing that contained it.
    listing: Option<u64>,
}

impl Removal {
    fn new(parent: Ino, DirectoryEntry { name, attributes, .. }: DirectoryEntry, listing: Option<u64>) -> Removal {
        Removal { parent, name, ino: attributes.ino, kind: attributes.kind, listing }
    }
}

impl Client {
    /// Remove a file, a symbolic link, or anything else that is not a directory.
    pub async fn remove_file(&self, path: impl AsRef<Path>) -> Result {
        self.remove_name(path.as_ref(), |Location { parent, name }| Command::Unlink { parent, name, expected: None })
            .await
    }

    /// Remove an empty directory.
    pub async fn remove_dir(&self, path: impl AsRef<Path>) -> Result {
        let command = |Location { parent, name }| Command::RemoveDirectory { parent, name, expected: None };
        self.remove_name(path.as_ref(), command).await
    }

    async fn remove_name(&self, path: &Path, command: fn(Location) -> Command) -> Result {
        TreePath::with(path, "remove", |path| async move { Ok(self.run(command(self.locate(&path).await?)).await?) })
            .await
    }

    /// Remove a file, or a directory with everything in it. This takes one step for each name, so others can see a part
    /// of the directory, and after an error a part is left.
    pub async fn remove_all(&self, path: impl AsRef<Path>) -> Result {
        let remove = |path| async move {
            let Location { parent, name } = self.locate(&path).await?;
            let attributes = self.ask(ask::lookup(parent, name.clone())).await?;
            Ok(remove_entry(self, parent, &DirectoryEntry { name, cookie: 0, attributes }).await?)
        };
        TreePath::with(path.as_ref(), "remove", remove).await
    }
}

/// Remove an entry, whatever it is. What others create in it meanwhile is removed as well.
///
/// Not recursive: each reply would pass through one future for each level of the tree.
pub async fn remove_entry(client: &Client, parent: Ino, entry: &DirectoryEntry) -> Result<(), Failure> {
    let (mut waiting, mut running) = (vec![Removal::new(parent, entry.clone(), None)], FuturesUnordered::new());
    // By listing: the directory, which is tried again afterwards, and how many of the listed entries are left.
    let (mut listed, mut listings) = (HashMap::<u64, (Removal, usize)>::new(), 0);
    loop {
        while running.len() < AT_ONCE
            && let Some(removal) = waiting.pop()
        {
            running.push(async move { remove(client, &removal).await.map(|entries| (removal, entries)) });
        }
        let Some((removal, entries)) = running.next().await.transpose()? else { return Ok(()) };
        if !entries.is_empty() {
            listings += 1;
            let (directory, count) = (removal.ino, entries.len());
            waiting.extend(entries.into_iter().rev().map(|entry| Removal::new(directory, entry, Some(listings))));
            listed.insert(listings, (removal, count));
        } else if let Some(listing) = removal.listing
            && let Some((directory, left)) = listed.remove(&listing)
        {
            match left {
                1 => waiting.push(directory),
                _ => drop(listed.insert(listing, (directory, left - 1))),
            }
        }
    }
}

/// Remove a name. Of a directory that is not empty, returns some entries instead.
async fn remove(client: &Client, removal: &Removal) -> Result<Vec<DirectoryEntry>, Failure> {
    let (parent, expected) = (removal.parent, Some(removal.ino));
    if removal.kind != FileKind::Directory {
        let command = Command::Unlink { parent, name: removal.name.clone(), expected };
        return ignore_missing(client.run(command).await).map(|()| Vec::new());
    }
    loop {
        match client.next_page(&mut Pages::of(removal.ino)).await {
            Ok(Some(entries)) => return Ok(entries),
            Ok(None) | Err(Failure::Refused(Refusal::NoSuchInode)) => {}
            Err(failure) => return Err(failure),
        }
        let command = Command::RemoveDirectory { parent, name: removal.name.clone(), expected };
        match client.run(command).await {
            Err(Failure::Refused(Refusal::NotEmpty)) => {}
            removed => return ignore_missing(removed).map(|()| Vec::new()),
        }
    }
}

/// Somebody else may have removed or replaced it, or it expired.
fn ignore_missing(removed: Result<(), Failure>) -> Result<(), Failure> {
    match removed {
        Err(Failure::Refused(Refusal::NoSuchName | Refusal::NoSuchInode | Refusal::Raced)) | Ok(()) => Ok(()),
        Err(failure) => Err(failure),
    }
}
