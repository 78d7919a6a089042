//! What a node does when the cluster changes its address (`keelfs member move`).
//!
//! A running node listens at the new address as well. It keeps the old address until its next start, because mounts may
//! still use it.
//!
//! If the node is down, its data directory keeps the old address, and its log lacks the change. Usually its machine no
//! longer has that address, so the next start cannot listen there, and asks the other members for the new one.

use super::identity::DataDirectory;
use futures_util::future::join_all;
use keelfs_net::{Identity, Keys, NodeAddress, Port, Users};
use keelfs_proxy::ClusterClient;
use keelfs_raft::Replica;
use keelfs_raft::pauses::until_next;
use keelfs_server::Dispatch;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const ASK_TIME: Duration = Duration::from_secs(2);

/// The address that other members have for this node, if it is not the one in its data directory.
pub async fn new_address(directory: &DataDirectory, keys: Option<&Keys>) -> Option<NodeAddress> {
    let own = directory.address();
    let deadline = Instant::now() + ASK_TIME;
    let others = directory.members.iter().filter(|(node, _)| **node != directory.node);
    let asked = others.map(async |(_, node_address)| {
        let address = tokio::time::timeout(ASK_TIME, node_address.looked_up()).await.ok()?.ok()?;
        let client = ClusterClient::with_keys(vec![address], directory.cluster, keys.cloned()).ok()?;
        let roster = client.roster(deadline).await.ok()?;
        roster.nodes.get(&directory.node)?.member.address.parse().ok()
    });
    // A member that has not applied the change still reports the old address, so any other answer is the new one.
    let answers = join_all(asked).await;
    answers.into_iter().flatten().find(|node_address| Some(node_address) != own)
}

/// Listens at the addresses that a node gets while it runs.
pub struct AddressWatcher {
    pub replica: Replica,
    pub own: Identity,
    pub handler: Arc<Dispatch>,
    /// Where the node listens already.
    pub listening: Vec<SocketAddr>,
    pub users: Users,
    pub allows_other_machines: bool,
}

impl AddressWatcher {
    pub async fn run(mut self, stop: CancellationToken) {
        let mut servers = JoinSet::new();
        // A failure to listen is retried at every poll, but logged only once for each address.
        let mut reported = None;
        while stop.run_until_cancelled(until_next(POLL_INTERVAL)).await.is_some() {
            let Some(node_address) = self.replica.own_address() else { continue };
            if covers(&self.listening, &node_address) {
                continue;
            }
            match self.listen(&node_address).await {
                Ok(listener) => {
                    tracing::info!("the address of this node is {node_address} now: listening there too");
                    let port = Port { listener, users: self.users };
                    servers.spawn(self.handler.clone().serve(port, self.own.clone(), stop.clone()));
                }
                // This need not be a fault: the address may be that of a router, which forwards to this machine.
                Err(why) if reported.as_ref() != Some(&node_address) => {
                    tracing::info!("the others know this node as {node_address}, and it cannot listen there: {why}");
                    reported = Some(node_address);
                }
                Err(_) => {}
            }
        }
        while servers.join_next().await.is_some() {}
    }

    async fn listen(&mut self, node_address: &NodeAddress) -> Result<TcpListener, String> {
        let address = node_address.to_listen();
        if !address.ip().is_loopback() && !self.allows_other_machines {
            return Err("nothing would be encrypted or authenticated; start the node with --tls".into());
        }
        // A node with a host name normally listens on IPv6 addresses too. But these are often public, and a node
        // without a certificate accepts any caller. So such a node does that only if its name has no IPv4 address.
        let has_certificate = self.own.keys.is_some();
        let with_ipv6 = node_address.needs_ipv6(has_certificate).await;
        let listener = keelfs_net::listen(address, with_ipv6).await.map_err(|why| why.to_string())?;
        self.listening.push(address);
        Ok(listener)
    }
}

/// Whether a node that listens at these addresses can be reached at `node_address`. If that is a host name, only the
/// ports are compared, because this machine may resolve its own name to another IP address than other machines do.
fn covers(listening: &[SocketAddr], node_address: &NodeAddress) -> bool {
    let is_same_ip = |at: &SocketAddr| match node_address {
        NodeAddress::At(address) => at.ip().is_unspecified() || at.ip() == address.ip(),
        NodeAddress::Named { .. } => true,
    };
    listening.iter().any(|at| at.port() == node_address.port() && is_same_ip(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_listens_on_all_addresses_needs_no_other_for_the_same_port() {
        let covered =
            |listening: &str, node_address: &str| covers(&[listening.parse().unwrap()], &node_address.parse().unwrap());
        assert!(covered("0.0.0.0:7700", "10.0.0.4") && covered("10.0.0.4:7700", "keel4"));
        assert!(covered("10.0.0.4:7700", "10.0.0.4") && !covered("10.0.0.4:7700", "10.0.0.5"));
        assert!(!covered("0.0.0.0:7700", "keel4:7701"));
    }
}
