//! Adds the records of the other members to this node's [ledger](keelfs_net::keys::Ledger), and saves it on disk.
//!
//! A revocation must reach every node, also without a majority, so the ledger is not part of the replicated state.
//! Instead, each node asks all other members once a second for the records that it lacks.
//!
//! The ledger also records which certificate is used at which address, because an operator can revoke a node by its
//! host name. That revokes all certificates recorded for the host. So a node records its certificate only when it is
//! certain of its own address, which the cluster may have changed while the node was down.

use super::exit::ExitError;
use super::identity::DataDirectory;
use futures_util::future::join_all;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_net::gossip::{self, GossipError};
use keelfs_net::keys::{Entry, LedgerPart};
use keelfs_net::{Identity, Keys, Link, NodeAddress, NodeId, Purpose, Resolver, Start};
use keelfs_raft::Replica;
use keelfs_raft::pauses::until_next;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a round waits for the members' answers, and so how long a machine that is off delays the start of this
/// node.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// How long a round waits if no member has answered in the round before: a large ledger needs longer on a slow link.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

pub(super) struct LedgerSync {
    node: NodeId,
    keys: Keys,
    /// How this task presents itself to the members: as a client. As a node it would need the cluster's admission,
    /// which a starting node does not have yet.
    identity: Identity,
    resolver: Resolver,
    /// The connection to each member that has answered when it was last asked.
    links: Mutex<BTreeMap<NodeId, Link>>,
}

impl LedgerSync {
    /// Read the ledger, and fetch what was revoked while the node was down. Call this before the node serves.
    /// `incarnation` is the number of this start, from 1.
    pub(super) async fn open(directory: &DataDirectory, keys: Keys, incarnation: u64) -> Result<LedgerSync, ExitError> {
        keys.keep_ledger_in(&directory.path).map_err(|why| ExitError::setup(why.to_string()))?;
        let sync = LedgerSync {
            node: directory.node,
            keys: keys.clone(),
            identity: Identity { cluster: directory.cluster, node: None, start: Start::default(), keys: Some(keys) },
            resolver: Resolver::default(),
            links: Mutex::default(),
        };
        // Only at the first start is the address in the data directory certain to be current. After a later start,
        // `run` records the certificate.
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
                // Once the node has applied the entry of this start, it has also applied all earlier changes of its
                // address. Each round records the certificate again, because the certificate and the address can change
                // while the node runs.
                let is_address_current = replica.state().node_start(self.node) == Some(&replica.node_start());
                if is_address_current {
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
            let kind = "";
            failures.warn(kind, why);
        }
    }

    /// This node's address in `members` must be current.
    fn record_own_certificate(&self, members: &BTreeMap<NodeId, NodeAddress>) {
        if let Some(own) = members.get(&self.node) {
            // If the ledger is full, the node continues without the record.
            let _ = self.keys.learn(Entry::Use { serial: self.keys.serial(), node: own.to_string() });
        }
    }

    /// Ask all other members for their new records. Returns whether any member has answered.
    async fn round(&self, mut members: BTreeMap<NodeId, NodeAddress>, answer_time: Duration) -> bool {
        members.remove(&self.node);
        self.links.lock().retain(|node, _| members.contains_key(node));
        let deadline = Instant::now() + answer_time;
        let asked = members.into_iter().map(|(node, name)| timeout(answer_time, self.fetch_from(node, name, deadline)));
        join_all(asked).await.contains(&Ok(true))
    }

    /// Returns whether the member has answered.
    async fn fetch_from(&self, node: NodeId, name: NodeAddress, deadline: Instant) -> bool {
        // If the round times out during `looked_up`, the result of that DNS lookup is lost. So `address` first starts a
        // lookup in the background, whose result a later round can use.
        let known = self.resolver.address(&name);
        let Some(address) = self.resolver.looked_up(&name).await.or(known) else { return false };

        let last_link = self.links.lock().remove(&node);
        let link = match last_link {
            Some(link) if link.address() == address => link,
            _ => Link::new(self.identity.clone(), address, Some(node), Purpose::Client),
        };
        let fetched = gossip::learn(&link, &self.keys, LedgerPart::All, deadline).await;
        // A link without a response is not kept. When a partition has ended, a new connection works at once, while the
        // old connection would wait for its next TCP retransmission.
        if let Err(GossipError::NoResponse(_)) = fetched {
            return false;
        }
        self.links.lock().insert(node, link);
        true
    }
}
