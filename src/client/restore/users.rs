//! Finds the signs that programs use the target of a restore.
//!
//! A program keeps the old file if its file is replaced. What it writes there is lost, and its lock no longer keeps out
//! the programs that open the new file. So a restore goes on despite a sign only if its user [tolerates](Tolerated)
//! that. The *kept* inodes, which the restore leaves as they are, give a sign only while they are open for writing:
//! their mount may have changes that the cluster has not seen yet.
//!
//! Opening a file writes no log entry, so each node is asked for the open files of the mounts that are connected to it.

use super::databases::{Databases, has_lock};
use super::effects;
use crate::{Client, Error, Result, TreePath};
use futures_util::future::{join_all, try_join_all};
use keelfs_base::text::printable;
use keelfs_fs::{FileKind, Ino};
use keelfs_proxy::{Failure, ask};
use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

/// A node that is down must not delay the restore for long.
const ANSWER_TIME: Duration = Duration::from_secs(4);
const TESTS_AT_ONCE: usize = 64;
const LOCKED_FILES_AT_ONCE: u32 = 64;
const SIGNS_SHOWN_MAX: usize = 10;

/// Despite which users of the target a restore goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tolerated {
    Nobody,
    /// All but running databases. The user has answered a question with yes.
    Programs,
    /// The restore is forced.
    Everybody,
}

/// The signs as a sentence for the user. The mounts are asked only `with_open_files`, because that takes two seconds.
pub async fn signs_of_use(
    client: &Client,
    target: &TreePath,
    kept: &HashSet<Ino>,
    databases: Databases,
    with_open_files: bool,
) -> Result<Option<String>> {
    let mut signs = databases.running;
    for directory in databases.doubtful {
        signs.push(format!("{directory} looks like a database, and keelfs cannot tell whether it runs"));
    }
    if signs.is_empty() && has_locks(client, target, kept).await? {
        signs.push("programs hold locks in the target".into());
    }
    if signs.is_empty() && with_open_files {
        for mount in mounts_with_open_files(client, target, kept).await? {
            signs.push(format!("programs on a mount ({}) have files open in the target", printable(mount.as_bytes())));
        }
    }
    signs.truncate(SIGNS_SHOWN_MAX);
    Ok(if signs.is_empty() { None } else { Some(signs.join("; ")) })
}

/// Whether a file at or below `target` is locked, and not kept.
pub(super) async fn has_locks(client: &Client, target: &TreePath, kept: &HashSet<Ino>) -> Result<bool> {
    let failed = |failure| Error::call("look for locks in", target, &failure);
    let Some(top) = client.find(target).await.map_err(failed)? else { return Ok(false) };
    match lists_a_lock(client, top.ino, kept).await {
        // A client with a scoped certificate may not list locks, but may test each file.
        Err(Failure::Refused(_)) => {}
        listed => return listed.map_err(failed),
    }
    let tree = effects::list(client, Some(top)).await.map_err(failed)?;
    let inodes: Vec<Ino> = tree.values().map(|file| file.ino).filter(|ino| !kept.contains(ino)).collect();
    for batch in inodes.chunks(TESTS_AT_ONCE) {
        let tests: Vec<_> = batch.iter().map(|ino| has_lock(client, *ino)).collect();
        if try_join_all(tests).await.map_err(failed)?.contains(&true) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn lists_a_lock(client: &Client, top: Ino, kept: &HashSet<Ino>) -> Result<bool, Failure> {
    // A page of the answer may be empty although more follow.
    let mut next = Some(Ino(0));
    while let Some(after) = next {
        let locked = client.ask(ask::locks(top, after, LOCKED_FILES_AT_ONCE)).await?;
        if locked.files.iter().any(|file| !kept.contains(&file.ino)) {
            return Ok(true);
        }
        next = locked.next;
    }
    Ok(false)
}

/// The labels of the mounts that have files open in the target. The result lacks the mounts that cannot be asked, which
/// are all mounts if this client has a scoped certificate.
async fn mounts_with_open_files(client: &Client, target: &TreePath, kept: &HashSet<Ino>) -> Result<BTreeSet<String>> {
    let failed = |failure| Error::call("look for open files in", target, &failure);
    let Some(top) = client.find(target).await.map_err(failed)? else { return Ok(BTreeSet::new()) };
    let nodes = client.proxy.nodes();
    let members = nodes.members(client.deadline()).await.map_err(failed)?;
    let deadline = Instant::now() + ANSWER_TIME;
    let asked = members.into_iter().map(|(node, address)| nodes.open_files_at(node, address, deadline));
    let answers = join_all(asked).await;

    // Nodes that have not answered are skipped.
    let mut mounts = Vec::new();
    for mounts_of_node in answers.into_iter().flatten() {
        mounts.extend(mounts_of_node);
    }

    // Listing the target is costly, and needless without mounts.
    if !mounts.is_empty() {
        let tree = effects::list(client, Some(top)).await.map_err(failed)?;
        // A program that only lists a directory, such as `find`, loses nothing.
        let files = tree.values().filter(|file| file.kind != FileKind::Directory);
        let inside: HashSet<Ino> = files.map(|file| file.ino).collect();
        mounts.retain(|mount| {
            let only_read = repeated(&mount.files);
            mount.files.iter().any(|file| inside.contains(file) && !(kept.contains(file) && only_read.contains(file)))
        });
    }
    Ok(mounts.into_iter().map(|mount| mount.label).collect())
}

fn repeated(files: &[Ino]) -> HashSet<Ino> {
    let mut seen = HashSet::new();
    files.iter().copied().filter(|file| !seen.insert(*file)).collect()
}
