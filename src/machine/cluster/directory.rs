//! The directory of a cluster that `keelfs cluster` runs.
//!
//! ```text
//! DIR/cluster.toml   the description of the cluster
//! DIR/node-N/        data directory of node N
//! DIR/node-N.log     log of node N
//! DIR/node-N.pid     process of node N, only for users: the subcommands look in /proc
//! DIR/mount-N.log    log of the mount beside node N
//! DIR/keys/          with --tls: the CA, the certificate of each node, and that of the mounts and subcommands
//! ```

use crate::console::shell_word;
use crate::error::{Context, ExitError, ExitResult};
use crate::mount::points;
use crate::remote::Remote;
use keelfs_net::keys::{create_authority, issue};
use keelfs_net::{Keys, NodeId, Role};
use keelfs_node::DataDirectory;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

/// The version of the layout of `cluster.toml`.
const FORMAT: u32 = 1;
const FILE: &str = "cluster.toml";

/// The content of `cluster.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    format: u32,
    pub cluster: uuid::Uuid,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mount_options: Vec<String>,
    #[serde(rename = "node")]
    pub nodes: Vec<NodeConfig>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    pub id: NodeId,
    pub address: SocketAddr,
    pub cs733: Option<SocketAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<SocketAddr>,
    /// Absolute once it is loaded. In the file, it may be relative to the cluster's directory.
    pub mount: Option<PathBuf>,
}

/// A cluster's directory (absolute), and the content of its file.
#[derive(Clone, Debug)]
pub struct ClusterDir {
    pub dir: PathBuf,
    pub config: ClusterConfig,
}

impl ClusterConfig {
    pub fn new(cluster: uuid::Uuid, nodes: Vec<NodeConfig>, tls: bool) -> ClusterConfig {
        ClusterConfig { format: FORMAT, cluster, tls, mount_options: Vec::new(), nodes }
    }
}

impl ClusterDir {
    pub fn exists(dir: &Path) -> bool {
        dir.join(FILE).exists()
    }

    /// Fails if `dir` is closed to this user, so that a cluster in it would seem to be missing.
    pub fn check_access(dir: &Path) -> ExitResult {
        let is_denied = dir.join(FILE).try_exists().is_err_and(|why| why.kind() == ErrorKind::PermissionDenied);
        if is_denied && dir.is_dir() {
            let why = "only root and the user who has started a trial cluster can use it; use sudo";
            return Err(ExitError::failed(format!("cannot open {}: {why}", dir.display())));
        }
        Ok(())
    }

    /// Closes the directory to other users, because the logs in it name files.
    pub fn make_private(&self) -> ExitResult {
        let what = || format!("cannot close {} to other users", self.dir.display());
        fs::set_permissions(&self.dir, Permissions::from_mode(0o700)).context(what)
    }

    pub fn load(dir: &Path) -> ExitResult<ClusterDir> {
        let file = dir.join(FILE);
        let shown = dir.display();
        if !file.exists() {
            ClusterDir::check_access(dir)?;
            return Err(ExitError::failed(format!("no cluster in {shown}: {FILE} does not exist. {}", advice(dir))));
        }
        let text = fs::read(&file).context(|| format!("cannot read {}", file.display()))?;
        match parse(&text) {
            Ok(mut config) => {
                let dir = dir.canonicalize().context(|| format!("cannot open {shown}"))?;
                let mounts = config.nodes.iter_mut().filter_map(|node| node.mount.as_mut());
                for mount in mounts.filter(|mount| mount.is_relative()) {
                    *mount = absolute_mount(&dir, mount);
                }
                Ok(ClusterDir { dir, config })
            }
            Err(Unusable::Later(format)) => Err(ExitError::failed(format!(
                "cannot use {}: it has format {format}, this build reads {FORMAT}; use the build that wrote it",
                file.display()
            ))),
            // `keelfs cluster start` can write the file again from the nodes' data. But what only the file has, such as
            // the mount option `ro`, would be lost. So the message first suggests a correction by hand.
            Err(Unusable::Damaged(why)) if !ClusterDir::nodes_in(dir).is_empty() => Err(ExitError::failed(format!(
                "cannot use {}: {why}. Correct the file, and repeat this command. Or rename the file: `keelfs cluster \
                 start --dir {}` then writes it again, without the places and options of the mounts",
                file.display(),
                shell_word(dir)
            ))),
            Err(Unusable::Damaged(why)) => {
                Err(ExitError::failed(format!("cannot use {}: {why}. {}", file.display(), advice(dir))))
            }
        }
    }

    /// Whether the user of this process has created the cluster.
    pub fn is_own(&self) -> bool {
        rustix::fs::stat(self.config_file()).is_ok_and(|file| file.st_uid == rustix::process::geteuid().as_raw())
    }

    pub fn is_lost(dir: &Path) -> bool {
        matches!(dir.join(FILE).try_exists(), Ok(false)) && !ClusterDir::nodes_in(dir).is_empty()
    }

    /// The nodes whose data directories are in `dir`, whether or not the file lists them.
    pub fn nodes_in(dir: &Path) -> Vec<NodeId> {
        let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
        let names = entries.flatten().map(|entry| entry.file_name());
        let mut nodes: Vec<NodeId> =
            names.filter_map(|name| name.to_str()?.strip_prefix("node-")?.parse().ok()).collect();
        nodes.retain(|node| dir.join(format!("node-{node}")).is_dir());
        nodes.sort_unstable();
        nodes
    }

    pub fn save(&self) -> ExitResult {
        let what = || format!("cannot write {}", self.dir.join(FILE).display());
        let text = toml::to_string(&self.config).context(what)?;
        keelfs_base::durable::replace(&self.dir.join(FILE), text.as_bytes(), 0o666).context(what)
    }

    pub fn lock(dir: &Path) -> ExitResult<File> {
        keelfs_base::durable::try_lock(dir).context(|| format!("cannot lock {}", dir.display()))?.ok_or_else(|| {
            ExitError::failed(format!(
                "{} is in use by another `keelfs cluster` command: wait until it has ended",
                dir.display()
            ))
        })
    }

    /// Leaves out the nodes that were removed from the membership.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeConfig> {
        self.config.nodes.iter().filter(|node| !DataDirectory::is_removed(&self.data(node.id)))
    }

    /// A subcommand of `keelfs cluster`, which the user can copy into a shell.
    pub fn command(&self, arguments: &str) -> String {
        // Name the program as it was called, because it may not be in PATH, as when `scripts/cluster` runs it.
        let program = std::env::args_os().next().unwrap_or_else(|| "keelfs".into());
        format!("{} cluster {arguments} --dir {}", shell_word(program.as_ref()), shell_word(&self.dir))
    }

    pub fn remount_command(&self, arguments: &str) -> String {
        format!("{} && {} {arguments}", self.command("stop"), self.command("start"))
    }

    pub fn config_file(&self) -> PathBuf {
        self.dir.join(FILE)
    }

    pub fn data(&self, node: NodeId) -> PathBuf {
        self.dir.join(format!("node-{node}"))
    }

    pub fn log(&self, node: NodeId) -> PathBuf {
        self.dir.join(format!("node-{node}.log"))
    }

    pub(crate) fn mount_log(&self, node: NodeId) -> PathBuf {
        self.dir.join(format!("mount-{node}.log"))
    }

    pub fn pid_file(&self, node: NodeId) -> PathBuf {
        self.dir.join(format!("node-{node}.pid"))
    }

    pub fn all_keys(&self) -> PathBuf {
        self.dir.join("keys")
    }

    pub(crate) fn node_keys(&self, node: NodeId) -> Option<PathBuf> {
        self.config.tls.then(|| self.all_keys().join(format!("node-{node}")))
    }

    /// The certificate directory for mounts and subcommands.
    pub(crate) fn client_directory(&self) -> Option<PathBuf> {
        self.config.tls.then(|| self.all_keys().join("client"))
    }

    pub fn client_keys(&self) -> ExitResult<Option<Keys>> {
        Ok(self.client_directory().map(|dir| Keys::load(&dir)).transpose()?)
    }

    pub fn remote(&self, timeout: Duration) -> ExitResult<Remote> {
        let nodes = self.config.nodes.iter().map(|node| node.address).collect();
        Remote::to(nodes, self.config.cluster, self.client_keys()?, timeout)
    }

    pub(crate) fn make_keys(&self) -> ExitResult {
        let Some(client) = self.client_directory() else { return Ok(()) };
        let authority = self.all_keys().join("authority");
        create_authority(&authority)?;
        issue(&authority, &client, Role::Client)?;
        for directory in self.config.nodes.iter().filter_map(|node| self.node_keys(node.id)) {
            issue(&authority, &directory, Role::Node)?;
        }
        Ok(())
    }

    /// A node that was removed from the membership is not part of `all`, but can still be selected by its id.
    pub fn chosen(&self, which: &[NodeSelection], leader: Option<NodeId>) -> ExitResult<Vec<&NodeConfig>> {
        let mut ids = Vec::new();
        for selection in which {
            match selection {
                NodeSelection::All => ids.extend(self.nodes().map(|node| node.id)),
                NodeSelection::Leader => ids.push(leader.ok_or_else(no_leader)?),
                NodeSelection::Node(id) if self.config.nodes.iter().any(|node| node.id == *id) => ids.push(*id),
                NodeSelection::Node(id) => return Err(ExitError::usage(self.no_such_node(*id))),
            }
        }
        Ok(self.config.nodes.iter().filter(|node| ids.contains(&node.id)).collect())
    }

    fn no_such_node(&self, id: NodeId) -> String {
        let known: Vec<_> = self.config.nodes.iter().map(|node| node.id.to_string()).collect();
        format!("there is no node {id} in {}: its nodes are {}", self.dir.display(), known.join(", "))
    }
}

/// The mount point as the kernel's table of mounts will show it.
fn absolute_mount(dir: &Path, relative: &Path) -> PathBuf {
    // The directories on the way may not exist yet, so `.` and `..` are resolved without asking the kernel.
    let mut path = dir.to_owned();
    for component in relative.components() {
        if component == Component::ParentDir {
            path.pop();
        } else if component != Component::CurDir {
            path.push(component);
        }
    }
    points::absolute(&path).unwrap_or(path)
}

fn no_leader() -> ExitError {
    ExitError::failed("there is no leader now: see `keelfs cluster status`; a majority of the nodes must be running")
}

fn advice(dir: &Path) -> String {
    let shown = shell_word(dir);
    if !ClusterDir::nodes_in(dir).is_empty() {
        return format!(
            "Its nodes have their data: `keelfs cluster start --dir {shown}` writes the file again from it"
        );
    }
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        "Name the directory of a cluster with --dir, or an empty one for `keelfs cluster start`".into()
    } else {
        format!("Start one with `keelfs cluster start --dir {shown}`")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Unusable {
    /// There is no earlier format than [`FORMAT`], so a later build has written the file.
    Later(u32),
    Damaged(String),
}

/// Parsed alone first, because a later format may have other fields.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

fn parse(text: &[u8]) -> Result<ClusterConfig, Unusable> {
    let damaged = |why: &str| Unusable::Damaged(why.to_string());
    let text = std::str::from_utf8(text).map_err(|_| damaged("it is not text"))?;
    let with_line = |why: toml::de::Error| {
        let before = why.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        damaged(&format!("line {}: {}", before.matches('\n').count() + 1, why.message()))
    };
    let Format { format } = toml::from_str(text).map_err(with_line)?;
    if format != FORMAT {
        return Err(Unusable::Later(format));
    }

    let config: ClusterConfig = toml::from_str(text).map_err(with_line)?;
    let mut ids: Vec<_> = config.nodes.iter().map(|node| node.id).collect();
    ids.sort_unstable();
    ids.dedup();
    if ids.is_empty() {
        return Err(damaged("it lists no node"));
    }
    if ids.len() < config.nodes.len() {
        return Err(damaged("it lists a node twice"));
    }
    Ok(config)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeSelection {
    Node(NodeId),
    Leader,
    All,
}

impl FromStr for NodeSelection {
    type Err = String;
    fn from_str(text: &str) -> Result<NodeSelection, String> {
        match text {
            "leader" => Ok(NodeSelection::Leader),
            "all" => Ok(NodeSelection::All),
            number => {
                number.parse().map(NodeSelection::Node).map_err(|_| "expected a node id, `leader` or `all`".into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some_cluster(dir: &Path) -> ClusterDir {
        let node = |id: u64, mount: Option<&str>| NodeConfig {
            id,
            address: SocketAddr::from(([127, 0, 0, 1], 7700 + id as u16)),
            cs733: (id == 1).then(|| "127.0.0.1:8701".parse().unwrap()),
            metrics: (id == 1).then(|| "127.0.0.1:9701".parse().unwrap()),
            mount: mount.map(PathBuf::from),
        };
        let config =
            ClusterConfig::new(uuid::Uuid::nil(), vec![node(1, Some("/tmp/a b")), node(2, None), node(3, None)], false);
        ClusterDir { dir: dir.canonicalize().unwrap(), config }
    }

    #[test]
    fn a_saved_file_is_loaded_unchanged() {
        let tmp = tempfile::tempdir().unwrap();
        let saved = some_cluster(tmp.path());
        saved.save().unwrap();
        let loaded = ClusterDir::load(tmp.path()).unwrap();
        assert_eq!(loaded.config, saved.config);
        assert_eq!(loaded.dir, saved.dir);
    }

    #[test]
    fn an_edited_file_is_read_and_invalid_ones_are_refused() {
        let good = "format = 1\ncluster = \"6f1c0fd0-6a3b-4c46-9f3c-000000000001\"\n\n[[node]]\nid = 1\n\
                    address = \"127.0.0.1:7701\"\ncs733 = \"127.0.0.1:8701\"\nmount = \"/srv/mnt\"\n";
        let config = parse(good.as_bytes()).unwrap();
        assert_eq!(config.nodes[0].mount.as_deref(), Some(Path::new("/srv/mnt")));
        let refused = |text: &str| parse(text.as_bytes()).unwrap_err();
        assert_eq!(refused(&good.replace("format = 1", "format = 9\nnovelty = 1")), Unusable::Later(9));
        let damaged = |text: &str, part: &str| match refused(text) {
            Unusable::Damaged(why) => assert!(why.contains(part), "{why}"),
            Unusable::Later(format) => panic!("{format}"),
        };
        damaged(&format!("{good}\n[[node]]\nid = 1\naddress = \"127.0.0.1:2\"\n"), "twice");
        damaged(&good.replace("mount", "muont"), "muont");
    }

    #[test]
    fn without_a_cluster_the_error_explains_how_to_start_one() {
        let tmp = tempfile::tempdir().unwrap();
        let message = ClusterDir::load(tmp.path()).unwrap_err().message;
        assert!(message.contains("keelfs cluster start --dir"), "{message}");
    }

    #[test]
    fn each_selected_node_is_returned_once_and_unknown_ones_are_refused() {
        let tmp = tempfile::tempdir().unwrap();
        let cluster = some_cluster(tmp.path());
        let ids = |which: &[NodeSelection], leader| {
            cluster.chosen(which, leader).map(|nodes| nodes.iter().map(|n| n.id).collect::<Vec<_>>())
        };
        assert_eq!(
            ids(&[NodeSelection::Node(3), NodeSelection::Leader, NodeSelection::Node(3)], Some(1)),
            Ok(vec![1, 3])
        );
        assert_eq!(ids(&[NodeSelection::All], None), Ok(vec![1, 2, 3]));
        assert!(ids(&[NodeSelection::Leader], None).unwrap_err().message.contains("no leader"));
        assert!(ids(&[NodeSelection::Node(9)], None).unwrap_err().message.contains("its nodes are 1, 2, 3"));
    }

    #[test]
    fn only_one_command_can_lock_a_cluster() {
        let tmp = tempfile::tempdir().unwrap();
        let held = ClusterDir::lock(tmp.path()).unwrap();
        assert!(ClusterDir::lock(tmp.path()).unwrap_err().message.contains("in use"));
        drop(held);
        ClusterDir::lock(tmp.path()).unwrap();
    }
}
