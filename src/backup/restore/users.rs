//! Finds the mounts that have files open in the target of a restore, which is the path that the restore will replace.
//!
//! Opening a file writes no log entry, so the state does not tell. Instead, each node is asked for the open files of
//! the mounts that are connected to it.

use super::effects;
use crate::client::{Client, Error, Result, TreePath};
use crate::fs::Ino;
use futures_util::future::join_all;
use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

/// How long the nodes get to answer. A node that is down must not delay the restore for long.
const ANSWER_TIME: Duration = Duration::from_secs(4);

/// The labels of the mounts that have files open in the target. The result lacks the mounts that cannot be asked, which
/// are all mounts if this client has a scoped certificate.
pub async fn mounts_with_open_files(client: &Client, target: &TreePath) -> Result<BTreeSet<String>> {
    let failed = |failure| Error::call("look for open files in", target, &failure);
    let nodes = client.proxy.nodes();
    let members = nodes.members(client.deadline()).await.map_err(failed)?;
    let deadline = Instant::now() + ANSWER_TIME;
    let asked = members.into_iter().map(|(node, address)| nodes.open_files_at(node, address, deadline));
    let answers = join_all(asked).await;

    // Nodes that have not answered are skipped. Each mount lists all its open files, also those outside the target.
    let mut mounts = Vec::new();
    for mounts_of_node in answers.into_iter().flatten() {
        mounts.extend(mounts_of_node);
    }

    // Listing the target is costly, and needless without mounts.
    if !mounts.is_empty() {
        let top = client.find(target).await.map_err(failed)?;
        let tree = effects::list(client, top).await.map_err(failed)?;
        let inside: HashSet<Ino> = tree.values().map(|file| file.ino).collect();
        mounts.retain(|mount| mount.files.iter().any(|file| inside.contains(file)));
    }
    Ok(mounts.into_iter().map(|mount| mount.label).collect())
}
