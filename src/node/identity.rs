//! The data directory: the identity of a node, and the number of its starts.
//!
//! ```text
//! identity.toml   cluster, node, instance, format, the members as last recorded, whether the first membership has been
//!                 written, whether the node has been removed
//! incarnation     number of the last start; incremented and synced before a start does anything that others can see
//! lock            the process that uses the directory, and its recent crashes; only a hint
//! reserve         1 MiB, released so that a node can start on a full disk
//! ledger          which certificates were issued by invitation, used and revoked
//! witness         empty; only a witness has it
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

use super::exit::{Exit, ExitError};
use super::reserve::{RESERVE, release_reserve};
use super::superseded;
use crate::log::is_full;
use crate::net::{NodeAddress, NodeId, lineage};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Version of the data directory's layout.
const FORMAT: u32 = 2;
/// Node ids are never reused; no cluster will need more than this.
const NODE_MAX: NodeId = u32::MAX as NodeId;
const IDENTITY: &str = "identity.toml";
const INCARNATION: &str = "incarnation";
/// The beginning of the name of a directory with the files of a replaced node.
const OLD_PREFIX: &str = "old-";
/// The size of the file `reserve`. Deleting it must make room for a new file, and XFS creates a file only if there is
/// space for the worst case (`XFS_CREATE_SPACE_RES`), about 200 KiB.
const RESERVE_BYTES: u64 = 1 << 20;

/// The arguments of [`DataDirectory::init`].
#[derive(Clone, Debug)]
pub struct InitOptions {
    pub data: PathBuf,
    /// The same on all nodes of the cluster.
    pub cluster: Uuid,
    pub node: NodeId,
    /// The founding members, or the current ones if this node joins; with this node. Each has the address at which the
    /// others reach it.
    pub members: BTreeMap<NodeId, NodeAddress>,
    /// The cluster exists already and has assigned this node its id.
    pub joins: bool,
}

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

/// `identity.toml` as it is on disk.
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
    /// Create a directory (mode 0700) that a node can start from. Fails if it exists and is not empty.
    pub fn init(options: InitOptions) -> Result<DataDirectory, ExitError> {
        let InitOptions { data: path, cluster, node, members, joins } = options;
        check_members(node, &members)?;
        if !joins {
            check_founders(node, &members)?;
        }
        DataDirectory::check_unused(&path)?;

        // The directories that `make_private` creates survive a power failure only if their parents are synced.
        let parents = parents_to_change(&path)?;
        make_private(&path)?;
        for parent in parents {
            sync_directory(&parent)
                .map_err(|e| ExitError { exit: Exit::StorageFailed, ..failed("sync", &parent, &e) })?;
        }

        // Only the founder with the lowest id writes the first membership. If two nodes did, they could found two
        // clusters with the same id.
        let is_lowest = members.keys().next() == Some(&node);
        let bootstrapped = joins || !is_lowest;
        let instance = Uuid::new_v4();
        let directory = DataDirectory { path, cluster, node, instance, members, bootstrapped, removed: false };
        make_private(&directory.log())?;
        write_synced(&directory.path.join(INCARNATION), b"0\n")?;
        // The identity comes last, because it marks the directory as initialised.
        directory.write_identity()?;
        Ok(directory)
    }

    /// Fails if the directory contains anything: a new node cannot start from it.
    pub fn check_unused(path: &Path) -> Result<(), ExitError> {
        let names = match own_names(path) {
            Ok(names) => names,
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(failed("read", path, &e)),
        };
        if names.is_empty() {
            return Ok(());
        }

        let path_shown = path.display();
        if DataDirectory::exists(path) {
            let DataDirectory { cluster, node, .. } = DataDirectory::open(path)?;
            return Err(ExitError::failed(format!(
                "cannot initialise {path_shown}: it holds node {node} of cluster {cluster}; start that node, or name \
                 another directory"
            )));
        }
        Err(ExitError::failed(format!(
            "cannot initialise {path_shown}: it is not empty; name an empty or a new directory"
        )))
    }

    /// Remove what an interrupted `init` has left. Fails if the directory contains anything else.
    pub(crate) fn undo_interrupted_init(path: &Path) -> Result<(), ExitError> {
        let identity = path.join(IDENTITY);
        let incarnation = path.join(INCARNATION);
        // `init` writes 0 as the number of starts, and each start increments that number.
        let has_started = std::fs::read(&incarnation).is_ok_and(|number| number != b"0\n");
        if !has_started && !identity.exists() {
            // `init` leaves the log empty, so a log with files in it belongs to a node that has run. `remove_dir` fails
            // for such a log. Then nothing is deleted, and `check_unused` refuses the directory.
            let was_log_empty = std::fs::remove_dir(path.join("log")).is_ok();
            if was_log_empty {
                // A file is written under the extension `new`, and then renamed.
                for file in [identity.with_extension("new"), incarnation.with_extension("new"), incarnation] {
                    let _ = std::fs::remove_file(file);
                }
            }
        }
        DataDirectory::check_unused(path)
    }

    /// Move the files of a stopped node into a subdirectory, and return its path. A new node can then be created here.
    /// The directory itself stays, because it may be a mount point.
    pub(crate) fn set_aside(path: &Path) -> Result<PathBuf, ExitError> {
        let seconds = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let old = path.join(format!("{OLD_PREFIX}{seconds}"));
        let mut names = own_names(path).map_err(|e| failed("read", path, &e))?;
        // The move may be interrupted. The log is moved first, because no node starts without a log. The identity is
        // moved last, because another attempt needs the cluster id in it.
        names.sort_by_key(|name| match name.to_str() {
            Some("log") => 0,
            Some(IDENTITY) => 2,
            _ => 1,
        });
        DirBuilder::new().mode(0o700).create(&old).map_err(|e| failed("create", &old, &e))?;
        for name in names {
            let from = path.join(&name);
            std::fs::rename(&from, old.join(name)).map_err(|e| failed("move", &from, &e))?;
        }
        sync_directory(&old).map_err(|e| failed("sync", &old, &e))?;
        Ok(old)
    }

    /// Whether the node has learnt that `keelfs recover` has replaced its cluster.
    pub(crate) fn is_superseded(&self) -> bool {
        superseded::check(&self.path).is_err()
    }

    pub(crate) fn exists(path: &Path) -> bool {
        path.join(IDENTITY).exists()
    }

    /// Read the identity of an initialised directory.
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
    pub(crate) fn read_identity(path: &Path) -> Result<DataDirectory, ExitError> {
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
        // Read both files as the next start would. `next_start` changes nothing.
        match self.next_start().and_then(|_| DataDirectory::read_identity(&self.path)) {
            Ok(stored) if stored.instance == self.instance => Ok(None),
            Ok(_) => Ok(Some(format!("{} is that of another node", identity.display()))),
            // A failed read says nothing about the content.
            Err(error) if error.exit == Exit::Failed => Err(error),
            Err(error) => Ok(Some(error.message)),
        }
    }

    /// Fails if the node was removed from its cluster.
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

    /// Whether the cluster has removed the node of this directory. `false` if the directory cannot be read.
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

    /// Increment the number of starts, and return it. It is durable on return.
    pub fn count_start(&self) -> Result<u64, ExitError> {
        self.sync_parent();
        let file = self.path.join(INCARNATION);
        let next = self.next_start()?;
        let number = format!("{next}\n");
        let mut written = replace_synced(&file, number.as_bytes());
        if written.as_ref().is_err_and(is_full) {
            // A node must start on a full disk, because files can be deleted only while the cluster runs.
            let is_released = release_reserve(&self.path).is_ok();
            if is_released {
                written = replace_synced(&file, number.as_bytes());
            }
        }
        written.map_err(|e| not_written(&file, &e))?;
        self.fill_reserve();
        Ok(next)
    }

    /// The number that the next start will have.
    fn next_start(&self) -> Result<u64, ExitError> {
        let file = self.path.join(INCARNATION);
        let text = read_text(&file).map_err(|e| failed("read", &file, &e))?;
        let last: Option<u64> = text.strip_suffix('\n').and_then(|number| number.parse().ok());
        last.and_then(|last| last.checked_add(1)).ok_or_else(|| {
            let excerpt: String = text.chars().take(40).collect();
            let message = format!("cannot use {}: {excerpt:?} is not a number of starts", file.display());
            ExitError::new(Exit::Damaged, message)
        })
    }

    /// Create the file `reserve`, unless it is complete. On a full disk, the next start deletes it to make room.
    pub fn fill_reserve(&self) {
        let reserve = self.path.join(RESERVE);
        if self.has_reserve() {
            return;
        }
        // In a debug build, this reports a caller that would block the thread of the tasks.
        crate::telemetry::stalls::before_disk();
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&reserve);
        let filled = file.and_then(|mut file| {
            file.write_all(&vec![0xff; RESERVE_BYTES as usize])?;
            file.sync_all()
        });
        match filled {
            Err(e) if is_full(&e) => tracing::debug!("no space for {} yet", reserve.display()),
            Err(e) => tracing::warn!("cannot create {}: {e}", reserve.display()),
            Ok(()) => {}
        }
    }

    pub(super) fn has_reserve(&self) -> bool {
        self.path.join(RESERVE).metadata().is_ok_and(|metadata| metadata.len() >= RESERVE_BYTES)
    }

    /// Whoever created the data directory may not have synced its parent, so a power failure could still delete the
    /// directory, with the node's votes. Sync the parent before the node talks to others. The node may lack permission
    /// to read the parent; then it only logs a warning.
    fn sync_parent(&self) {
        let path = std::fs::canonicalize(&self.path).unwrap_or_default();
        if let Some(parent) = path.parent()
            && let Err(e) = sync_directory(parent)
        {
            tracing::warn!("cannot sync {}: {e}", parent.display());
        }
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

    /// A copy in which this node has another address. Nothing is written; [`DataDirectory::record_move`] does that.
    pub fn moved_to(&self, node_address: NodeAddress) -> DataDirectory {
        let mut members = self.members.clone();
        // If another node is listed with this address, that record is stale: no two members share an address.
        members.retain(|_, other| *other != node_address);
        members.insert(self.node, node_address);
        DataDirectory { members, ..self.clone() }
    }

    /// Record that the cluster has given this node another address.
    pub fn record_move(&mut self, node_address: NodeAddress) -> Result<(), ExitError> {
        let moved = self.moved_to(node_address);
        moved.write_identity()?;
        *self = moved;
        Ok(())
    }

    /// Record that the cluster has removed this node.
    pub fn mark_removed(&mut self) -> Result<(), ExitError> {
        self.removed = true;
        self.write_identity()
    }

    /// Take this node out of its cluster, into a new one of which it is the only member.
    pub fn begin_new_cluster(&mut self) -> Result<(), ExitError> {
        self.begin_cluster(Uuid::new_v4())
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

/// Founding members must be numbered from 1 without gaps, because the state machine assumes that an unused id below the
/// highest one belongs to a removed node. For example, a cluster founded by nodes 1 and 3 would reject node 2 as
/// removed, although it has never been a member.
fn check_founders(node: NodeId, members: &BTreeMap<NodeId, NodeAddress>) -> Result<(), ExitError> {
    match (1..).zip(members.keys()).find(|(number, member)| number != *member) {
        None => Ok(()),
        Some((missing, _)) => Err(ExitError::usage(format!(
            "node {missing} is missing among the members: the nodes that found a cluster are numbered from 1 without gaps; if \
             this cluster exists and node {node} has lost its disk, see `keelfs member replace --help`"
        ))),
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

/// The names in a data directory, without `lost+found`, and without what was [set aside](DataDirectory::set_aside).
fn own_names(path: &Path) -> std::io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let name = entry?.file_name();
        let time = name.to_str().and_then(|name| name.strip_prefix(OLD_PREFIX));
        let is_set_aside = time.is_some_and(|time| time.parse::<u64>().is_ok());
        if name != "lost+found" && !is_set_aside {
            names.push(name);
        }
    }
    Ok(names)
}

/// Create a directory and its missing ancestors, and let only its owner access it.
fn make_private(path: &Path) -> Result<(), ExitError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|e| failed("create", path, &e))?;
    std::fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(|e| failed("protect", path, &e))
}

/// The directories that get a new entry when `path` and its missing ancestors are created.
fn parents_to_change(path: &Path) -> Result<Vec<PathBuf>, ExitError> {
    let path = std::path::absolute(path).map_err(|e| failed("create", path, &e))?;
    let missing = path.ancestors().take_while(|path| !path.exists());
    Ok(missing.filter_map(Path::parent).map(Path::to_path_buf).collect())
}

fn sync_directory(path: &Path) -> std::io::Result<()> {
    File::open(path)?.sync_all()
}

/// Like [`replace_synced`], but with an error that ends the process as a failure of the disk.
fn write_synced(file: &Path, bytes: &[u8]) -> Result<(), ExitError> {
    replace_synced(file, bytes).map_err(|e| not_written(file, &e))
}

/// Replace the content of a file atomically and durably. Only the owner may access the file.
fn replace_synced(file: &Path, bytes: &[u8]) -> std::io::Result<()> {
    crate::durable::replace(file, bytes, 0o600)
}

fn not_written(file: &Path, error: &std::io::Error) -> ExitError {
    ExitError { exit: Exit::StorageFailed, ..failed("write", file, error) }
}

/// Bytes that are not UTF-8 are replaced, so that they count as wrong content, and not as a failed read.
fn read_text(file: &Path) -> std::io::Result<String> {
    Ok(String::from_utf8_lossy(&std::fs::read(file)?).into_owned())
}

fn failed(what: &str, path: &Path, why: &dyn std::fmt::Display) -> ExitError {
    ExitError::failed(format!("cannot {what} {}: {why}", path.display()))
}

/// The error for an identity that cannot be parsed, without toml's excerpt of the source.
fn not_usable(file: &Path, error: &toml::de::Error) -> ExitError {
    let message = format!("cannot use {}: {}; if the file was edited, undo that", file.display(), error.message());
    ExitError::new(Exit::Damaged, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> NodeAddress {
        NodeAddress::At(([127, 0, 0, 1], port).into())
    }

    fn options(data: &Path, node: NodeId) -> InitOptions {
        let member = |n: u16| (NodeId::from(n), at(7000 + n));
        InitOptions {
            data: data.into(),
            cluster: Uuid::from_u128(5),
            node,
            members: [1, 2, 3].map(member).into(),
            joins: false,
        }
    }

    #[test]
    fn init_is_read_back_and_each_start_is_counted() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("a/b");
        let made = DataDirectory::init(options(&data, 1)).unwrap();
        assert_eq!(std::fs::metadata(&data).unwrap().permissions().mode() & 0o777, 0o700);
        let mut opened = DataDirectory::open(&data).unwrap();
        assert_eq!((&opened, opened.bootstrapped), (&made, false));
        assert_eq!((opened.count_start().unwrap(), opened.count_start().unwrap()), (1, 2));
        opened.mark_bootstrapped().unwrap();
        assert!(DataDirectory::open(&data).unwrap().bootstrapped);
        assert_eq!(opened.check_member(), Ok(()));
        opened.mark_removed().unwrap();
        let error = DataDirectory::open(&data).unwrap().check_member().unwrap_err();
        assert!(error.message.contains("node 1 was removed"), "{error}");
        assert_eq!(opened.count_start().unwrap(), 3);
    }

    #[test]
    fn all_parents_of_new_directories_are_synced() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let new = [at("a/b"), at("a"), at("")].map(|path| path.components().collect::<PathBuf>());
        assert_eq!(parents_to_change(&at("a/b/c")).unwrap(), new);
        std::fs::create_dir(at("a")).unwrap();
        assert_eq!(parents_to_change(&at("a/b/c")).unwrap(), new[..2]);
        let data = at("a/b/c");
        DataDirectory::init(options(&data, 1)).unwrap();
        assert!(parents_to_change(&data).unwrap().is_empty());
        let here = std::env::current_dir().unwrap();
        assert_eq!(parents_to_change(Path::new("no-such-data")).unwrap(), [here], "a relative path has a parent too");
    }

    #[test]
    fn only_memberships_with_this_node_are_recorded() {
        let dir = tempfile::tempdir().unwrap();
        let mut node = DataDirectory::init(InitOptions { joins: true, ..options(dir.path(), 1) }).unwrap();
        node.record_members(BTreeMap::from([(1, at(9001)), (4, at(7004))])).unwrap();
        let recorded = BTreeMap::from([(1, at(7001)), (4, at(7004))]);
        assert_eq!(DataDirectory::open(dir.path()).unwrap().members, recorded, "its own address stays");
        for useless in [BTreeMap::new(), BTreeMap::from([(4, at(7004))]), BTreeMap::from([(1, at(1)), (4, at(7001))])] {
            node.record_members(useless).unwrap();
            assert_eq!(DataDirectory::open(dir.path()).unwrap(), node);
            assert_eq!(node.members, recorded);
        }
        let mut founder = DataDirectory::init(options(&dir.path().join("other"), 1)).unwrap();
        founder.record_members(recorded).unwrap();
        assert_eq!(founder.members.len(), 3, "the founding members stay until the cluster is founded");
    }

    #[test]
    fn only_the_lowest_founding_node_bootstraps() {
        let dir = tempfile::tempdir().unwrap();
        let joins = InitOptions { joins: true, ..options(&dir.path().join("1"), 1) };
        assert!(DataDirectory::init(joins).unwrap().bootstrapped);
        assert!(DataDirectory::init(options(&dir.path().join("2"), 2)).unwrap().bootstrapped);
    }

    #[test]
    fn a_start_needs_init_and_init_needs_an_empty_directory() {
        let dir = tempfile::tempdir().unwrap();
        let error = DataDirectory::open(dir.path()).unwrap_err();
        assert!(error.message.contains("keelfs init"), "{error}");
        DataDirectory::init(options(dir.path(), 2)).unwrap();
        let error = DataDirectory::init(options(dir.path(), 1)).unwrap_err();
        assert!(error.message.contains("it holds node 2"), "{error}");
        let other = dir.path().join("other");
        std::fs::create_dir(&other).unwrap();
        std::fs::write(other.join("precious"), "x").unwrap();
        assert!(DataDirectory::init(options(&other, 1)).unwrap_err().message.contains("not empty"));
    }

    #[test]
    fn damage_and_later_formats_are_reported_differently() {
        let dir = tempfile::tempdir().unwrap();
        let node = DataDirectory::init(options(dir.path(), 1)).unwrap();
        std::fs::write(dir.path().join(INCARNATION), "").unwrap();
        assert_eq!(node.count_start().unwrap_err().exit, Exit::Damaged);
        std::fs::remove_dir(node.log()).unwrap();
        let error = DataDirectory::open(dir.path()).unwrap_err();
        assert!(error.exit == Exit::Damaged && error.message.contains("lost its log"), "{error}");
        let file = dir.path().join(IDENTITY);
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("format = 2", "format = 9\nnovelty = true")).unwrap();
        let error = DataDirectory::open(dir.path()).unwrap_err();
        assert!(error.exit == Exit::Setup && error.message.contains("format is 9"), "{error}");
        std::fs::write(&file, "node = ").unwrap();
        let error = DataDirectory::open(dir.path()).unwrap_err();
        assert!(error.exit == Exit::Damaged && error.message.contains("undo that"), "{error}");
    }

    #[test]
    fn invalid_members_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut twice = options(dir.path(), 1);
        twice.members.insert(2, twice.members[&1].clone());
        let zero = InitOptions { members: [(0, at(7001))].into(), node: 0, ..options(dir.path(), 1) };
        for bad in [twice, zero, options(dir.path(), 9)] {
            assert_eq!(DataDirectory::init(bad).unwrap_err().exit, Exit::Usage);
        }
    }
}
