//! The node of this machine, as the subcommands find it that work on its data: by their flags, or else by its settings.

use super::{SETTINGS, Settings};
use crate::client::KEYS_VARIABLE;
use crate::machine::console::shell_word;
use crate::machine::error::{Context, ExitError, ExitResult};
use crate::net::{NodeAddress, NodeList};
use crate::node::DataDirectory;
use std::fs::File;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// The service of the package.
pub const SERVICE: &str = "/usr/lib/systemd/system/keelfs.service";
/// The nodes of a machine that `keelfs setup` has made a client, as for `--node`.
pub const NODES: &str = "/etc/keelfs/nodes";

pub struct Local {
    pub data: PathBuf,
    /// The file that describes this node, and its settings.
    pub settings: Option<(PathBuf, Settings)>,
}

impl Local {
    /// The cluster of the settings, with this machine's node first. `None`: there is none that this user can see.
    pub fn cluster(&self) -> ExitResult<Option<(Uuid, NodeList)>> {
        if self.settings.is_none() {
            return Ok(None);
        }
        if DataDirectory::exists(&self.data) {
            let own = DataDirectory::read_identity(&self.data)?;
            return Ok(Some((own.cluster, if own.removed { other_members(&own) } else { members(&own) })));
        }
        let Ok(nodes) = std::fs::read_to_string(NODES) else { return Ok(None) };
        Ok(Some((Uuid::nil(), nodes.trim().parse::<NodeList>().context(|| format!("cannot use {NODES}"))?)))
    }

    /// The directory of the keys: that of a flag, or else the node's own. `None`: KEELFS_TLS decides.
    pub fn keys(&self, named: Option<&Path>) -> Option<PathBuf> {
        let has_variable = std::env::var_os(KEYS_VARIABLE).is_some_and(|text| !text.is_empty());
        // The package names a directory for them, also on machines that have none.
        let own = self.settings.as_ref().and_then(|(_, settings)| settings.tls.as_deref());
        let own = own.filter(|keys| !has_variable && File::open(keys.join("key.pem")).is_ok());
        named.or(own).map(Path::to_owned)
    }

    /// The keys of this machine, if one of these nodes belongs to its cluster. Another cluster may have no keys.
    pub fn keys_for(&self, nodes: &NodeList) -> Option<PathBuf> {
        let keys = self.keys(None)?;
        let (_, members) = self.cluster().ok()??;
        if nodes.0.iter().any(|node| members.0.contains(node)) {
            return Some(keys);
        }
        let (named, members) = (nodes.resolve_blocking().ok()?, members.resolve_blocking().ok()?);
        named.iter().any(|node| members.iter().any(|member| is_same_node(*node, *member))).then_some(keys)
    }

    /// Whether this machine has a node or keys that this user cannot read.
    pub fn needs_root(&self) -> bool {
        let Some((_, settings)) = &self.settings else { return false };
        let is_closed = |path: &PathBuf| File::open(path).is_err_and(|why| why.kind() == ErrorKind::PermissionDenied);
        is_closed(&self.data) || settings.tls.as_ref().is_some_and(is_closed)
    }

    pub fn open_node(&self) -> ExitResult<DataDirectory> {
        if !DataDirectory::exists(&self.data) {
            self.check_access()?;
            if self.settings_of_package().is_some() && Path::new(NODES).exists() {
                return Err(ExitError::failed("this machine is a client, and has no node"));
            }
        }
        DataDirectory::open(&self.data)
    }

    pub fn check_access(&self) -> ExitResult {
        if self.needs_root() {
            return Err(ExitError::failed("only root can use the node and the certificate of this machine: use sudo"));
        }
        Ok(())
    }

    /// The settings, if they are those that the service of the package uses.
    pub fn settings_of_package(&self) -> Option<&Settings> {
        self.settings_of_node().filter(|(file, _)| *file == Path::new(SETTINGS)).map(|(_, settings)| settings)
    }

    /// The settings and their file, unless a flag has named another data directory.
    pub fn settings_of_node(&self) -> Option<(&Path, &Settings)> {
        let (file, settings) = self.settings.as_ref()?;
        is_same(&settings.data, &self.data).then_some((file, settings))
    }

    /// Where the others reach the node, unless a flag says so: where it listens, or at the name of this machine.
    pub fn address(&self) -> ExitResult<NodeAddress> {
        match self.settings.as_ref().and_then(|(_, settings)| settings.listen) {
            Some(listen) if !listen.ip().is_unspecified() => Ok(listen.into()),
            listen => own_name(listen),
        }
    }

    /// Whether [`Local::start_command`] takes flags, and would start the node without TLS.
    pub fn needs_tls_flag(&self) -> bool {
        self.settings.as_ref().is_none_or(|(file, settings)| file != SETTINGS && settings.tls.is_none())
    }

    pub fn start_command(&self) -> String {
        let data = shell_word(&self.data);
        match &self.settings {
            Some((file, settings)) if !is_same(&settings.data, &self.data) => {
                format!("keelfs serve --config {} --data {data}", shell_word(file))
            }
            Some((file, _)) if file == SETTINGS && Path::new(SERVICE).exists() => {
                "systemctl enable --now keelfs".into()
            }
            Some((file, _)) => format!("keelfs serve --config {}", shell_word(file)),
            None => format!("keelfs serve --data {data}"),
        }
    }
}

pub fn other_members(own: &DataDirectory) -> NodeList {
    let others = own.members.iter().filter(|(member, _)| **member != own.node);
    NodeList(others.map(|(_, address)| address.clone()).collect())
}

/// The node itself comes first.
pub fn members(own: &DataDirectory) -> NodeList {
    NodeList(own.address().cloned().into_iter().chain(other_members(own).0).collect())
}

/// A machine has several addresses, and often resolves its own name to one of loopback.
fn is_same_node(one: SocketAddr, other: SocketAddr) -> bool {
    let is_here = |address: SocketAddr| UdpSocket::bind((address.ip(), 0)).is_ok();
    one == other || (one.port() == other.port() && is_here(one) && is_here(other))
}

pub fn is_same(one: &Path, other: &Path) -> bool {
    let whole = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    whole(one) == whole(other)
}

fn own_name(listen: Option<SocketAddr>) -> ExitResult<NodeAddress> {
    let name =
        std::fs::read_to_string("/proc/sys/kernel/hostname").context(|| "cannot read this machine's name".into())?;
    let unusable = |why: String| {
        ExitError::failed(format!("{why}. Give an address at which other machines reach this one: --address"))
    };
    let port = listen.map(|listen| format!(":{}", listen.port())).unwrap_or_default();
    let node_address: NodeAddress = format!("{}{port}", name.trim()).parse().map_err(unusable)?;
    match node_address.resolve_blocking() {
        Ok(_) if name.trim() == "localhost" => Err(unusable("this machine has no name but localhost".into())),
        Ok(_) => Ok(node_address),
        Err(why) => Err(unusable(why.to_string())),
    }
}
