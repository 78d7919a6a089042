//! Removes files and directories.
//!
//! No command removes a whole tree. So [`remove_entry`] lists a page of a directory, removes those entries, many at a
//! time, and repeats that until the directory is empty.

use super::calls::{Client, Pages};
use super::error::Result;
use super::path::TreePath;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_fs::{Command, DirectoryEntry, FileKind, Ino, Location, Name, Refusal};
use keelfs_proxy::{Failure, ask};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::path::Path;

const AT_ONCE: usize = 128;

struct Removal {
    parent: Ino,
    name: Name,
    ino: Ino,
    kind: FileKind,
    origin: Origin,
}

enum Origin {
    /// It is the name with which the removal began.
    Caller,
    /// It was listed in the [`PendingPage`] with this number.
    Page(u64),
}

/// A page of a directory, whose entries are being removed.
struct PendingPage {
    /// The removal of the directory itself, which is tried again once these entries are gone.
    directory: Removal,
    entries_left: usize,
}

/// The removals that are not running.
struct Backlog {
    /// The names that can be tried now, as a stack.
    ready: Vec<Removal>,
    /// The directories that wait for their entries, by the number of the page.
    pages: HashMap<u64, PendingPage>,
    last_page_number: u64,
}

enum Tried {
    Gone,
    /// The name is a directory that is not empty, so nothing was removed. This is the first page of its entries.
    HasEntries(Vec<DirectoryEntry>),
}

impl Removal {
    fn new(parent: Ino, DirectoryEntry { name, attributes, .. }: DirectoryEntry, origin: Origin) -> Removal {
        Removal { parent, name, ino: attributes.ino, kind: attributes.kind, origin }
    }
}

impl Backlog {
    fn of(first: Removal) -> Backlog {
        Backlog { ready: vec![first], pages: HashMap::new(), last_page_number: 0 }
    }

    fn add_page(&mut self, directory: Removal, entries: Vec<DirectoryEntry>) {
        self.last_page_number += 1;
        let number = self.last_page_number;
        let entries_left = entries.len();
        let removal_of = |entry| Removal::new(directory.ino, entry, Origin::Page(number));
        self.ready.extend(entries.into_iter().rev().map(removal_of));
        self.pages.insert(number, PendingPage { directory, entries_left });
    }

    fn count_as_gone(&mut self, removal: &Removal) {
        let Origin::Page(number) = removal.origin else { return };
        let Entry::Occupied(mut page) = self.pages.entry(number) else { return };
        page.get_mut().entries_left -= 1;
        if page.get().entries_left == 0 {
            self.ready.push(page.remove().directory);
        }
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
        let remove = |path| async move {
            let location = self.locate(&path).await?;
            Ok(self.run(command(location)).await?)
        };
        TreePath::with(path, "remove", remove).await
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

/// Remove an entry of a directory, with all that is below it. What others create there meanwhile is removed as well.
///
/// This is a loop over a stack of waiting names. With recursion, the futures would be nested as deeply as the tree, and
/// each reply would be polled through all of them.
pub async fn remove_entry(client: &Client, parent: Ino, entry: &DirectoryEntry) -> Result<(), Failure> {
    let mut backlog = Backlog::of(Removal::new(parent, entry.clone(), Origin::Caller));
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < AT_ONCE {
            let Some(removal) = backlog.ready.pop() else { break };
            running.push(async move { remove_or_list(client, &removal).await.map(|tried| (removal, tried)) });
        }
        let Some(result) = running.next().await else { return Ok(()) };
        match result? {
            (directory, Tried::HasEntries(entries)) => backlog.add_page(directory, entries),
            (removal, Tried::Gone) => backlog.count_as_gone(&removal),
        }
    }
}

async fn remove_or_list(client: &Client, removal: &Removal) -> Result<Tried, Failure> {
    let parent = removal.parent;
    // If the name refers to another inode by now, the cluster refuses the command as `Raced`.
    let expected = Some(removal.ino);
    if removal.kind != FileKind::Directory {
        let command = Command::Unlink { parent, name: removal.name.clone(), expected };
        return ignore_missing(client.run(command).await).map(|()| Tried::Gone);
    }
    loop {
        // Always list from the start, because the entries of earlier pages have been removed.
        match client.next_page(&mut Pages::of(removal.ino)).await {
            Ok(Some(entries)) => return Ok(Tried::HasEntries(entries)),
            Ok(None) | Err(Failure::Refused(Refusal::NoSuchInode)) => {}
            Err(failure) => return Err(failure),
        }
        let command = Command::RemoveDirectory { parent, name: removal.name.clone(), expected };
        match client.run(command).await {
            // Somebody has created an entry since the listing.
            Err(Failure::Refused(Refusal::NotEmpty)) => {}
            removed => return ignore_missing(removed).map(|()| Tried::Gone),
        }
    }
}

fn ignore_missing(removed: Result<(), Failure>) -> Result<(), Failure> {
    match removed {
        Err(Failure::Refused(Refusal::NoSuchName | Refusal::NoSuchInode | Refusal::Raced)) | Ok(()) => Ok(()),
        Err(failure) => Err(failure),
    }
}
