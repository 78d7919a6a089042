//! Removes a directory with everything in it.

use crate::client::calls::Tree;
use crate::fs::{Command, DirectoryEntry, FileKind, Ino, Name, Refusal};
use crate::volume::Failure;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::HashMap;

/// Commands in flight.
const AT_ONCE: usize = 128;

/// A name that is to be removed.
struct Task {
    parent: Ino,
    name: Name,
    ino: Ino,
    kind: FileKind,
    /// The number of the listing that contained it.
    listing: Option<u64>,
}

impl Task {
    fn new(parent: Ino, DirectoryEntry { name, attributes, .. }: DirectoryEntry, listing: Option<u64>) -> Task {
        Task { parent, name, ino: attributes.ino, kind: attributes.kind, listing }
    }
}

/// Remove the entry `name`, whatever it is. What others create meanwhile is removed as well.
///
/// Not recursive: each reply would pass through one future for each level of the tree.
pub async fn remove_all(tree: &Tree, parent: Ino, entry: &DirectoryEntry) -> Result<(), Failure> {
    let (mut waiting, mut running) = (vec![Task::new(parent, entry.clone(), None)], FuturesUnordered::new());
    // By listing: the directory, which is tried again afterwards, and how many of the listed entries are left.
    let (mut listed, mut listings) = (HashMap::<u64, (Task, usize)>::new(), 0);
    loop {
        while running.len() < AT_ONCE
            && let Some(task) = waiting.pop()
        {
            running.push(async move { remove(tree, &task).await.map(|entries| (task, entries)) });
        }
        let Some((task, entries)) = running.next().await.transpose()? else { return Ok(()) };
        if !entries.is_empty() {
            listings += 1;
            let (directory, count) = (task.ino, entries.len());
            waiting.extend(entries.into_iter().rev().map(|entry| Task::new(directory, entry, Some(listings))));
            listed.insert(listings, (task, count));
        } else if let Some(listing) = task.listing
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
async fn remove(tree: &Tree, task: &Task) -> Result<Vec<DirectoryEntry>, Failure> {
    let (parent, expected) = (task.parent, Some(task.ino));
    if task.kind != FileKind::Directory {
        let command = Command::Unlink { parent, name: task.name.clone(), expected };
        return ignore_missing(tree.submit(command, Bytes::new()).await).map(|()| Vec::new());
    }
    loop {
        match tree.entries(task.ino, 0).await {
            Ok(entries) if !entries.is_empty() => return Ok(entries),
            Ok(_) | Err(Failure::Refused(Refusal::NoSuchInode)) => {}
            Err(failure) => return Err(failure),
        }
        let command = Command::RemoveDirectory { parent, name: task.name.clone(), expected };
        match tree.submit(command, Bytes::new()).await {
            Err(Failure::Refused(Refusal::NotEmpty)) => {}
            removed => return ignore_missing(removed).map(|()| Vec::new()),
        }
    }
}

/// Somebody else may have removed or replaced it, or it expired.
fn ignore_missing<T>(removed: Result<T, Failure>) -> Result<(), Failure> {
    match removed {
        Err(Failure::Refused(Refusal::NoSuchName | Refusal::NoSuchInode | Refusal::Raced)) | Ok(_) => Ok(()),
        Err(failure) => Err(failure),
    }
}
