//! The arguments of `keys`, which creates and revokes certificates.

use clap::Args;
use keelfs_client::TreePath;
use std::path::PathBuf;

#[derive(Debug, clap::Subcommand)]
pub enum KeysCommand {
    /// Create the certificate authority (CA) of a cluster, which signs the certificates of its nodes and clients
    #[command(after_help = "Needed once per cluster. Keep DIR/ca-key.pem secret: with it anybody can create \
        certificates for this cluster.\n\n\
        Example:\n  keelfs keys create authority")]
    Create {
        /// Directory for the CA; created if it is missing
        dir: PathBuf,
    },
    /// Create the certificate of a node, valid for ten years
    #[command(after_help = "Copy the directory to the node's machine over a secure connection.\n\n\
        Example:\n  keelfs keys node authority node-1\n  keelfs serve --data /var/lib/keelfs --tls /etc/keelfs/node-1")]
    Node(IssueArgs),
    /// Create the certificate of a client (a mount or the command line), valid for ten years
    #[command(after_help = "Copy the directory to the client's machine over a secure connection.\n\n\
        Example:\n  keelfs keys client authority laptop\n  keelfs mount 10.0.0.1 /srv/shared --tls /etc/keelfs/laptop\n\n\
        A web server that needs only its pages:\n  keelfs keys client authority web --path /projects/web --read-only")]
    Client(ClientArgs),
    /// Revoke certificates, for example that of a stolen machine
    #[command(
        after_help = "Adds them to AUTHORITY/revoked.pem. Copy this file into each node's certificate directory, and reload \
        the nodes (SIGHUP). They then refuse these certificates, and disconnect whoever uses them.\n\n\
        Example:\n  keelfs keys revoke authority laptop"
    )]
    Revoke {
        /// The CA's directory, created by `keelfs keys create`
        authority: PathBuf,
        /// The certificates (cert.pem), or their directories. The private keys are not needed
        #[arg(required = true)]
        keys: Vec<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub struct ClientArgs {
    #[command(flatten)]
    pub issue: IssueArgs,
    /// The client can use only this directory, and sees it as the whole tree
    #[arg(long, value_parser = super::values::tree_path())]
    pub path: Option<TreePath>,
    /// The client cannot change anything
    #[arg(long)]
    pub read_only: bool,
}

// What `keys node` and `keys client` share.
#[derive(Debug, Args)]
pub struct IssueArgs {
    /// The CA's directory, created by `keelfs keys create`
    pub authority: PathBuf,
    /// Directory for the certificate and its private key; created if it is missing. No file is overwritten
    pub dir: PathBuf,
    /// The name under which `keelfs invite` lists and revokes the certificate [default: that of its directory]
    #[arg(long, value_parser = super::setup::key_name)]
    pub name: Option<String>,
}
