//! Keeps the node's [ledger](crate::net::keys::Ledger) of certificates equal to those of the other members, and on disk.
//!
//! A revocation must reach every node, also without a majority, so the ledger is not part of the replicated state.
//! Instead, each node asks all other members once a second for the entries that it lacks. For example, a certificate is
//! revoked at node 1 while node 3 is down. Node 3 asks the others when it starts, before it serves any client.

use super::exit::ExitError;
use super::identity::DataDirectory;
use crate::net::gossip::{self, GossipError};
use crate::net::keys::{Entry, LedgerPart};
use crate::net::{Identity, Keys, Link, NodeAddress, NodeId, Purpose, Resolver, Start};
use crate::raft::Replica;
use crate::raft::pauses::until_next;
use crate::telemetry::repeated::Repeated;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a round waits for a member. A machine that is off delays the start of a node by so much.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// How long a round waits if no member has answered in the round before: a large ledger needs longer on a slow link.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

/// The task that copies the ledgers of the other members.
pub(super) struct LedgerSync {
    node: NodeId,
    keys: Keys,
    /// The node connects as a client, because the cluster may not have admitted this start yet.
    identity: Identity,
    resolver: Resolver,
    links: Mutex<BTreeMap<NodeId, Link>>,
}

impl LedgerSync {
    /// Read the ledger, and learn what was revoked while the node was down. Call this before the node serves.
    pub(super) async fn open(directory: &DataDirectory, keys: Keys, incarnation: u64) -> Result<LedgerSync, ExitError> {
        keys.keep_ledger_in(&directory.path).map_err(|why| ExitError::setup(why.to_string()))?;
        let sync = LedgerSync {
            node: directory.node,
            keys: keys.clone(),
            identity: Identity { cluster: directory.cluster, node: None, start: Start::default(), keys: Some(keys) },
            resolver: Resolver::default(),
            links: Mutex::default(),
        };
        // Only the first start trusts the address in the directory. Later, the node may have been moved while it was down.
        if incarnation == 1 {
            sync.record_own_certificate(&directory.members);
        }
        sync.round(directory.members.clone(), ANSWER_TIME).await;
        Ok(sync)
    }

    pub(super) async fn run(self, replica: Replica, stop: CancellationToken) {
        let failures = Repeated::default();
        let rounds = async {
            let mut answer_time = ANSWER_TIME;
            loop {
                self.save(&failures).await;
                until_next(INTERVAL).await;
                // Once the node has applied its own start, it has also applied all earlier moves, and so knows its address.
                // Each round records the certificate again, because a reload can change it, and a move the address.
                if replica.state().node_start(self.node) == Some(&replica.node_start()) {
                    self.record_own_certificate(&replica.member_addresses());
                }
                let is_answered = self.round(replica.member_addresses(), answer_time).await;
                answer_time = if is_answered { ANSWER_TIME } else { ANSWER_TIME_MAX };
            }
        };
        stop.run_until_cancelled(rounds).await;
        self.save(&failures).await;
    }

    async fn save(&self, failures: &Repeated) {
        if let Err(why) = self.keys.save_ledger().await {
            failures.warn("", why);
        }
    }

    /// Record which certificate is used at this node's address. The address must be current, because whoever revokes
    /// that host revokes this certificate too.
    fn record_own_certificate(&self, members: &BTreeMap<NodeId, NodeAddress>) {
        if let Some(own) = members.get(&self.node) {
            // A full ledger stops no node.
            let _ = self.keys.learn(Entry::Use { serial: self.keys.serial(), node: own.to_string() });
        }
    }

    /// Ask all other members for their new entries. Returns whether any member has answered.
    async fn round(&self, mut members: BTreeMap<NodeId, NodeAddress>, answer_time: Duration) -> bool {
        members.remove(&self.node);
        self.links.lock().retain(|node, _| members.contains_key(node));
        let deadline = Instant::now() + answer_time;
        let asked = members.into_iter().map(|(node, name)| timeout(answer_time, self.learn_from(node, name, deadline)));
        join_all(asked).await.contains(&Ok(true))
    }

    /// Returns whether the member has answered.
    async fn learn_from(&self, node: NodeId, name: NodeAddress, deadline: Instant) -> bool {
        // This lookup continues in the background, also if it takes longer than the round.
        let known = self.resolver.address(&name);
        let Some(address) = self.resolver.looked_up(&name).await.or(known) else { return false };
        let last_link = self.links.lock().remove(&node);
        let link = match last_link {
            Some(link) if link.address() == address => link,
            _ => Link::new(self.identity.clone(), address, Some(node), Purpose::Client),
        };
        let learned = gossip::learn(&link, &self.keys, LedgerPart::All, deadline).await;
        // A silent link is dropped. After a cut, a new connection works at once, while the old connection would wait for
        // its next retransmission.
        if let Err(GossipError::NoResponse(_)) = learned {
            return false;
        }
        self.links.lock().insert(node, link);
        true
    }
}
