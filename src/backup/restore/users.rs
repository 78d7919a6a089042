//! Asks the mounts which of them have files open in the target of a restore.

use super::effects;
use crate::client::{Client, Error, Result, TreePath};
use crate::fs::Ino;
use futures_util::future::join_all;
use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

/// A node that is down must not delay the restore for long.
const ANSWER_TIME: Duration = Duration::from_secs(4);

/// The labels of the mounts that have files open in the target. Mounts that cannot be asked are missing. With a scoped
/// certificate, no mount can be asked.
pub async fn mounts_with_open_files(client: &Client, target: &TreePath) -> Result<BTreeSet<String>> {
    let failed = |failure| Error::call("look for open files in", target, &failure);
    let nodes = client.proxy.nodes();
    let members = nodes.members(client.deadline()).await.map_err(failed)?;
    let deadline = Instant::now() + ANSWER_TIME;
    let asked = members.into_iter().map(|(node, address)| nodes.open_files_at(node, address, deadline));
    let answers = join_all(asked).await;

    // Each node that has answered lists its mounts, with all their open files.
    let mut mounts: Vec<_> = answers.into_iter().flatten().flatten().collect();
    if !mounts.is_empty() {
        let top = client.find(target).await.map_err(failed)?;
        let tree = effects::list(client, top).await.map_err(failed)?;
        let inside: HashSet<Ino> = tree.values().map(|file| file.ino).collect();
        mounts.retain(|mount| mount.files.iter().any(|file| inside.contains(file)));
    }
    Ok(mounts.into_iter().map(|mount| mount.label).collect())
}
