//! The data directory, and the identity of the node that it holds.
//!
//! ```text
//! identity.toml   cluster, node, instance, format, the members as last recorded, whether the first membership has been
//!                 written, whether the node has been removed
//! incarnation     number of the last start; incremented and synced before a start does anything that others can see
//! lock            the process that uses the directory, and its recent crashes; only a hint
//! reserve         1 MiB, released so that a node can start on a full disk
//! ledger          which certificates were issued by invitation, used and revoked
//! witness         empty; only a witness has it
//! fenced          why the node must not start again, if its state has diverged
//! superseded      why the node must not start again, if `keelfs recover` has replaced its cluster
//! old-TIME/       the files of a node that this one has replaced, until the administrator deletes them
//! log/            the log; created by `init`, so that a missing one means lost data and not a new node
//! ```
//!
//! Only `init` creates an identity, never a start: otherwise a node whose disk was replaced by an empty one would vote
//! without knowing its earlier votes. The *instance* is a random id that `init` gives the directory. The cluster
//! records each node's instance and the number of its last start, so the other nodes reject a directory that was
//! created again or is an old copy (`fs/commands/members.rs`).
//!
//! Cost: after the loss of a disk the node needs a new id (`member replace`); it cannot be repaired in place.

mod files;
mod incarnation;
mod init;
#[cfg(test)]
mod tests;

pub use init::InitOptions;

use super::exit::{Exit, ExitError};
use super::{reserve, superseded};
use files::{failed, not_written, read_text, write_synced};
use keelfs_net::{NodeAddress, NodeId, lineage};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Version of the data directory's layout.
const FORMAT: u32 = 2;
/// Node ids are never reused; no cluster will need more than this.
const NODE_MAX: NodeId = u32::MAX as NodeId;
const IDENTITY: &str = "identity.toml";
const INCARNATION: &str = "incarnation";

/// An initialised data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDirectory {
    pub path: PathBuf,
    pub cluster: Uuid,
    pub node: NodeId,
    /// Random; drawn when the directory was created.
    pub instance: Uuid,
    /// The nodes to contact until the membership can be read from the log. At first the members that `init` was given.
    pub members: BTreeMap<NodeId, NodeAddress>,
    /// `false` while this node still has to write the cluster's first membership to the log. Only the founding member
    /// with the lowest id has that task. On all other nodes, this is `true` from the beginning.
    pub bootstrapped: bool,
    /// The cluster has removed this node. It may never take part again.
    pub removed: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    format: u32,
    cluster: Uuid,
    node: NodeId,
    instance: Uuid,
    bootstrapped: bool,
    removed: bool,
    /// Singular, because each element is a table `[[member]]`.
    member: Vec<StoredMember>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredMember {
    node: NodeId,
    address: NodeAddress,
}

/// Only the format of `identity.toml`. It is read first, because a later format may have other fields.
#[derive(Deserialize)]
struct StoredFormat {
    format: u32,
}

impl DataDirectory {
    /// Whether the node has learnt that `keelfs recover` has replaced its cluster.
    pub fn is_superseded(&self) -> bool {
        superseded::check(&self.path).is_err()
    }

    pub fn exists(path: &Path) -> bool {
        path.join(IDENTITY).exists()
    }

    pub fn open(path: &Path) -> Result<DataDirectory, ExitError> {
        let directory = DataDirectory::read_identity(path)?;
        let node = directory.node;
        let log = directory.log();
        if !log.is_dir() {
            let why = format!("{} is missing: node {node} has lost its log and must not vote", log.display());
            return Err(ExitError::new(Exit::Damaged, why));
        }
        Ok(directory)
    }

    /// Read the identity, also if the directory lacks its log.
    pub fn read_identity(path: &Path) -> Result<DataDirectory, ExitError> {
        let file = path.join(IDENTITY);
        let text = match read_text(&file) {
            Ok(text) => text,
            Err(e) if e.kind() == ErrorKind::NotFound => return Err(uninitialised(path)),
            Err(e) => return Err(failed("read", &file, &e)),
        };
        let unusable = |error: toml::de::Error| not_usable(&file, &error);
        let StoredFormat { format } = toml::from_str(&text).map_err(unusable)?;
        if format != FORMAT {
            return Err(ExitError::setup(format!(
                "cannot start from {}: its format is {format}, this build reads {FORMAT}; start it with the build that wrote it",
                path.display()
            )));
        }
        let stored: Stored = toml::from_str(&text).map_err(unusable)?;
        let members = stored.member.into_iter().map(|member| (member.node, member.address)).collect();
        check_members(stored.node, &members)?;
        let Stored { cluster, node, instance, bootstrapped, removed, .. } = stored;
        Ok(DataDirectory { path: path.into(), cluster, node, instance, members, bootstrapped, removed })
    }

    /// Check the files that the next start of this running node needs, apart from those in the log. Returns a message
    /// if one is missing, has lost its content, or belongs to another node.
    pub(super) fn missing_file(&self) -> Result<Option<String>, ExitError> {
        let identity = self.path.join(IDENTITY);
        for file in [&self.path, &self.log(), &identity, &self.path.join(INCARNATION)] {
            if !file.try_exists().map_err(|e| failed("find", file, &e))? {
                return Ok(Some(format!("{} is missing", file.display())));
            }
        }
        match self.next_start().and_then(|_| DataDirectory::read_identity(&self.path)) {
            Ok(stored) if stored.instance == self.instance => Ok(None),
            Ok(_) => Ok(Some(format!("{} is that of another node", identity.display()))),
            // A failed read says nothing about the content.
            Err(error) if error.exit == Exit::Failed => Err(error),
            Err(error) => Ok(Some(error.message)),
        }
    }

    pub fn check_member(&self) -> Result<(), ExitError> {
        let DataDirectory { path, cluster, node, .. } = self;
        if self.removed {
            Err(ExitError::setup(format!(
                "cannot start from {}: node {node} was removed from cluster {cluster}, and node ids are not reused",
                path.display()
            )))
        } else {
            Ok(())
        }
    }

    /// `false` if the directory cannot be read.
    pub fn is_removed(path: &Path) -> bool {
        DataDirectory::open(path).is_ok_and(|directory| directory.removed)
    }

    /// The address at which the others reach this node.
    pub fn address(&self) -> Option<&NodeAddress> {
        self.members.get(&self.node)
    }

    pub fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    pub fn fill_reserve(&self) {
        reserve::fill_reserve(&self.path);
    }

    /// Record that the first membership is in the log, so that it is never written again.
    pub fn mark_bootstrapped(&mut self) -> Result<(), ExitError> {
        self.bootstrapped = true;
        self.write_identity()
    }

    /// Record the membership, for a start that cannot read it from the log. An invalid membership, or one without this
    /// node, is ignored.
    ///
    /// This node's own address stays as it is; only [`DataDirectory::record_move`] changes it. Another address for this
    /// node in `members` need not mean that the node has moved: each founder got its own list of addresses at `init`,
    /// the lists may differ, and only one of them became the first membership.
    pub fn record_members(&mut self, mut members: BTreeMap<NodeId, NodeAddress>) -> Result<(), ExitError> {
        let Some(own_address) = self.address().cloned() else { return Ok(()) };
        if !members.contains_key(&self.node) {
            return Ok(());
        }
        members.insert(self.node, own_address);
        // Until the cluster is founded, the directory must keep the founding members.
        if !self.bootstrapped || members == self.members || check_members(self.node, &members).is_err() {
            return Ok(());
        }
        let updated = DataDirectory { members, ..self.clone() };
        updated.write_identity()?;
        *self = updated;
        Ok(())
    }

    /// Nothing is written; [`DataDirectory::record_move`] does that.
    pub fn moved_to(&self, node_address: NodeAddress) -> DataDirectory {
        let mut members = self.members.clone();
        // If another node is listed with this address, that record is stale: no two members share an address.
        members.retain(|_, other| *other != node_address);
        members.insert(self.node, node_address);
        DataDirectory { members, ..self.clone() }
    }

    pub fn record_move(&mut self, node_address: NodeAddress) -> Result<(), ExitError> {
        let moved = self.moved_to(node_address);
        moved.write_identity()?;
        *self = moved;
        Ok(())
    }

    pub fn mark_removed(&mut self) -> Result<(), ExitError> {
        self.removed = true;
        self.write_identity()
    }

    /// For `keelfs recover`: take this node into a new cluster that [replaces](lineage) its present cluster. `log_end`
    /// is the index of the last entry in the node's log.
    ///
    /// The command may be repeated, for example after an interruption. If the node has not run since the earlier
    /// attempt, the node keeps the cluster id that the earlier attempt has made.
    pub fn begin_successor(&mut self, log_end: u64) -> Result<(), ExitError> {
        // The id of a recovered cluster says where the old log ended. The recovery itself appends one entry, so any
        // further entry shows that the node has run since.
        let has_just_recovered = lineage::recovered_at(self.cluster).is_some_and(|old_end| log_end <= old_end + 1);
        // An earlier attempt has left this node as the only member. With more members, the cluster has been in use.
        let is_repeated = has_just_recovered && self.members.len() == 1;
        let cluster = if is_repeated { self.cluster } else { lineage::successor(self.cluster, log_end) };
        self.begin_cluster(cluster)?;
        superseded::remove(&self.path).map_err(|e| not_written(&self.path, &e))
    }

    fn begin_cluster(&mut self, cluster: Uuid) -> Result<(), ExitError> {
        self.cluster = cluster;
        self.members.retain(|node, _| *node == self.node);
        self.bootstrapped = true;
        self.write_identity()
    }

    fn write_identity(&self) -> Result<(), ExitError> {
        let DataDirectory { cluster, node, instance, bootstrapped, removed, .. } = *self;
        let members = self.members.iter().map(|(node, address)| StoredMember { node: *node, address: address.clone() });
        let stored =
            Stored { format: FORMAT, cluster, node, instance, bootstrapped, removed, member: members.collect() };
        let file = self.path.join(IDENTITY);
        let text = toml::to_string(&stored).map_err(|e| failed("write", &file, &e))?;
        write_synced(&file, text.as_bytes())
    }
}

fn check_members(node: NodeId, members: &BTreeMap<NodeId, NodeAddress>) -> Result<(), ExitError> {
    let usage = |why: String| Err(ExitError::usage(why));
    if members.contains_key(&0) {
        return usage("node 0 cannot be a member: number the nodes from 1".into());
    }
    if let Some(large) = members.keys().find(|node| **node > NODE_MAX) {
        return usage(format!("node {large} cannot be a member: the highest node id is {NODE_MAX}"));
    }
    if !members.contains_key(&node) {
        return usage(format!("node {node} is not among the members: list every node of the cluster, also this one"));
    }
    let mut addresses: Vec<_> = members.values().collect();
    addresses.sort();
    match addresses.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => usage(format!("two members have the address {}: give each node its own", pair[0])),
        None => Ok(()),
    }
}

fn uninitialised(path: &Path) -> ExitError {
    let path = path.display();
    ExitError::setup(format!(
        "cannot start from {path}: there is no {IDENTITY} in it; a new node needs `keelfs setup` or \
         `keelfs init --data {path}` first. If a node's data was here and is lost, do not use its node id again: \
         replace the node (docs/membership.md)"
    ))
}

/// The error for an identity that cannot be parsed, without toml's excerpt of the source.
fn not_usable(file: &Path, error: &toml::de::Error) -> ExitError {
    let message = format!("cannot use {}: {}; if the file was edited, undo that", file.display(), error.message());
    ExitError::new(Exit::Damaged, message)
}
