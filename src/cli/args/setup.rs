//! The arguments of `setup` and `invite`.

use super::remote::RemoteArgs;
use clap::Args;
use keelfs_client::TreePath;
use keelfs_machine::settings::AUTHORITY;
use keelfs_net::NodeAddress;
use std::path::PathBuf;
use std::time::Duration;

/// The longest name of a certificate.
const NAME_BYTES_MAX: usize = 63;

#[derive(Debug, Args)]
pub struct SetupArgs {
    /// Join a cluster with the output of `keelfs invite`; - is standard input
    #[arg(long, value_name = "FILE")]
    pub invitation: Option<PathBuf>,
    /// Mount the tree here [default: /srv/shared]
    #[arg(long, value_name = "DIR")]
    pub mount: Option<String>,
    /// Mount options, comma-separated, as for `keelfs mount`. Invitations pass them on; `defaults` declines those of
    /// the invitation
    #[arg(short = 'o', value_name = "OPTIONS", value_delimiter = ',')]
    pub options: Vec<String>,
    /// Prepare for containers: mount with restart, and start Docker, Podman and k3s after the mount. Invitations pass
    /// this on
    #[arg(long)]
    pub containers: bool,
    /// Store the node's data here, such as on a disk of its own [default: /var/lib/keelfs]
    #[arg(long, value_name = "DIR")]
    pub data: Option<String>,
    /// Take the place of this lost node. A reinstalled machine with the same address does so automatically
    #[arg(long, value_name = "NODE", requires = "invitation")]
    pub replace: Option<String>,
    /// Join as a new node, because this machine's node is damaged or removed, or its cluster was recovered. The old
    /// data moves into a subdirectory
    #[arg(long)]
    pub rejoin: bool,
    /// Replace the certificate of this machine with that of the invitation, while its node and mounts run
    #[arg(long, requires = "invitation")]
    pub new_keys: bool,
    /// Where the others reach this node: an address, or a name that they look up [default: the name of this machine]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub address: Option<NodeAddress>,
    /// How long to wait until the node has copied the data, and the directory can be used
    #[arg(long, default_value = "10m", value_parser = crate::cli::args::values::duration)]
    pub timeout: Duration,
}

#[derive(Debug, Args)]
pub struct InviteArgs {
    /// The name for listing and revoking the certificate, such as that of the machine [default: key-2, key-3, …]
    #[arg(value_parser = key_name)]
    pub name: Option<String>,
    /// The machine gets only the mount, and stores no data
    #[arg(long)]
    pub client: bool,
    /// The machine becomes a witness: it votes, but keeps only the data that an absent node lacks
    #[arg(long, conflicts_with_all = ["client", "list", "revoke"])]
    pub witness: bool,
    /// The client can use only this directory, and sees it as the whole tree
    #[arg(long, requires = "client", value_parser = super::values::tree_path())]
    pub path: Option<TreePath>,
    /// The client cannot change anything
    #[arg(long, requires = "client")]
    pub read_only: bool,
    /// List the issued certificates instead
    #[arg(long, conflicts_with_all = ["name", "client", "revoke"])]
    pub list: bool,
    /// Revoke certificates permanently instead: all that were issued under this name, and, for a host name, that of its node
    #[arg(long, value_name = "NAME", conflicts_with_all = ["name", "client"])]
    pub revoke: Option<String>,
    /// The CA's directory
    #[arg(long, value_name = "DIR", default_value = AUTHORITY)]
    pub authority: PathBuf,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

/// Parses the name under which a certificate is listed and revoked.
pub fn key_name(text: &str) -> Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    let is_valid = is_plain && text.len() <= NAME_BYTES_MAX && text.starts_with(char::is_alphanumeric);
    if is_valid {
        Ok(text.into())
    } else {
        Err(format!("use up to {NAME_BYTES_MAX} letters, digits, dots, dashes and underscores, as in a host name"))
    }
}
