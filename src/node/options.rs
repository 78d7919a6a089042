//! What the operator chooses for one run of a node. The node's identity and members are in its data directory.

use keelfs_net::{Keys, Users};
use keelfs_raft::{Timing, Tuning};
use std::net::SocketAddr;
use std::path::PathBuf;

/// How to run a node. Its data directory must be initialised.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    pub data: PathBuf,
    /// Where to listen. `None`: at the node's own address in the membership.
    pub listen: Option<SocketAddr>,
    pub cs733_listen: Option<SocketAddr>,
    /// Where the tree is mounted beside this node; shown in its status.
    pub mounts: Vec<PathBuf>,
    pub timing: Timing,
    /// The node's certificate; then peers and clients need one too. `None`: nothing is encrypted or authenticated.
    pub keys: Option<Keys>,
    /// Allow connections from other machines and users, although they are neither encrypted nor authenticated.
    pub insecure_no_tls: bool,
    /// How fast the scrub reads; 0 disables it.
    pub scrub_bytes_per_second: u64,
    pub metrics: Option<keelfs_monitor::Options>,
}

impl NodeOptions {
    /// Whom the node's own port and its status page serve.
    pub(super) fn users(&self) -> Users {
        if self.keys.is_some() { Users::All } else { self.users_without_certificate() }
    }

    /// Whom a port serves that asks for no certificate.
    pub(super) fn users_without_certificate(&self) -> Users {
        if self.insecure_no_tls { Users::All } else { Users::Own }
    }

    pub(super) fn tuning(&self) -> Tuning {
        Tuning { scrub_bytes_per_second: self.scrub_bytes_per_second, ..Tuning::default() }
    }
}
