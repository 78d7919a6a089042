//! The node of this machine, as subcommands find it: by their flags, or else by the machine's settings.
//!
//! The settings name the data directory and the certificate, and the data directory names the cluster and its members.
//! A client has no data directory, and lists the nodes in [`NODES`] instead.

use super::{SETTINGS, Settings};
use crate::console::shell_word;
use crate::error::{Context, ExitError, ExitResult};
use keelfs_client::KEYS_VARIABLE;
use keelfs_net::{NodeAddress, NodeList};
use keelfs_node::DataDirectory;
use std::fs::File;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use uuid::Uuid;

pub(crate) const SERVICE: &str = "/usr/lib/systemd/system/keelfs.service";
/// Written by `keelfs setup`, in the syntax of `--node`.
pub(crate) const NODES: &str = "/etc/keelfs/nodes";

/// Where this machine's node has its data and its settings. The node need not exist.
pub struct Local {
    /// A flag may have named another directory than the settings do.
    pub data: PathBuf,
    /// The settings, with the path of their file.
    pub settings: Option<(PathBuf, Settings)>,
}

impl Local {
    /// The id and the nodes of the machine's cluster. The machine's own node comes first, unless it was removed. A
    /// client does not know the id, and gets the nil id, which matches any cluster. `None`: this user can see no
    /// cluster.
    pub fn cluster(&self) -> ExitResult<Option<(Uuid, NodeList)>> {
        if self.settings.is_none() {
            return Ok(None);
        }
        if DataDirectory::exists(&self.data) {
            let own = DataDirectory::read_identity(&self.data)?;
            let nodes = if own.removed { other_members(&own) } else { members(&own) };
            return Ok(Some((own.cluster, nodes)));
        }
        let Ok(text) = std::fs::read_to_string(NODES) else { return Ok(None) };
        let nodes = text.trim().parse::<NodeList>().context(|| format!("cannot use {NODES}"))?;
        Ok(Some((Uuid::nil(), nodes)))
    }

    /// The certificate directory to pass to `client::load_keys`. A directory that a flag has `named` comes first, then
    /// KEELFS_TLS, and then the settings. The variable gives `None`, for which `load_keys` reads it itself.
    pub fn keys(&self, named: Option<&Path>) -> Option<PathBuf> {
        let has_variable = std::env::var_os(KEYS_VARIABLE).is_some_and(|text| !text.is_empty());
        let configured = self.settings.as_ref().and_then(|(_, settings)| settings.tls.as_deref());
        // The settings of the package name a directory even on machines without a certificate.
        let has_key = |keys: &Path| File::open(keys.join("key.pem")).is_ok();
        let from_settings = configured.filter(|keys| !has_variable && has_key(keys));
        named.or(from_settings).map(Path::to_owned)
    }

    /// The certificate directory of this machine, if one of these nodes belongs to the machine's cluster. Other nodes
    /// get `None`, because their cluster may use no certificates.
    pub fn keys_for(&self, nodes: &NodeList) -> Option<PathBuf> {
        let keys = self.keys(None)?;
        let Ok(Some((_, members))) = self.cluster() else { return None };
        (have_common_node(nodes, &members) == Some(true)).then_some(keys)
    }

    /// Whether this machine has a node or a certificate that this user cannot read.
    pub fn needs_root(&self) -> bool {
        let Some((_, settings)) = &self.settings else { return false };
        let is_denied = |path: &PathBuf| File::open(path).is_err_and(|why| why.kind() == ErrorKind::PermissionDenied);
        is_denied(&self.data) || settings.tls.as_ref().is_some_and(is_denied)
    }

    pub fn open_node(&self) -> ExitResult<DataDirectory> {
        if !DataDirectory::exists(&self.data) {
            self.check_access()?;
            // `NODES` explains nothing if the user has named other settings or another data directory.
            let is_about_package = self.settings_of_service().is_some();
            if is_about_package && Path::new(NODES).exists() {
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

    pub fn settings_of_service(&self) -> Option<&Settings> {
        self.settings_of_node().filter(|(file, _)| *file == Path::new(SETTINGS)).map(|(_, settings)| settings)
    }

    /// `None` if a flag has named another data directory.
    pub(crate) fn settings_of_node(&self) -> Option<(&Path, &Settings)> {
        let (file, settings) = self.settings.as_ref()?;
        is_same(&settings.data, &self.data).then_some((file, settings))
    }

    /// The default address at which other machines reach the node.
    pub fn address(&self) -> ExitResult<NodeAddress> {
        match self.settings.as_ref().and_then(|(_, settings)| settings.listen) {
            Some(listen) if !listen.ip().is_unspecified() => Ok(listen.into()),
            listen => own_name(listen),
        }
    }

    /// Whether the user must add `--tls` to [`Local::start_command`] for the node to use a certificate.
    pub fn needs_tls_flag(&self) -> bool {
        match &self.settings {
            None => true,
            // The service of the package takes no flags.
            Some((file, _)) if file == SETTINGS => false,
            Some((_, settings)) => settings.tls.is_none(),
        }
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

pub fn members(own: &DataDirectory) -> NodeList {
    NodeList(own.address().cloned().into_iter().chain(other_members(own).0).collect())
}

/// `None`: the names of a list cannot be looked up.
pub fn have_common_node(some: &NodeList, others: &NodeList) -> Option<bool> {
    if some.0.iter().any(|node| others.0.contains(node)) {
        return Some(true);
    }

    // Different names may resolve to the same node.
    let some = some.resolve_blocking().ok()?;
    let others = others.resolve_blocking().ok()?;
    Some(some.iter().any(|node| others.iter().any(|other| is_same_node(*node, *other))))
}

/// All IP addresses of this machine count as equal, because a machine has several, and often resolves its own name to a
/// loopback address.
fn is_same_node(one: SocketAddr, other: SocketAddr) -> bool {
    // A socket can be bound only to an address of this machine.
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
