//! Keeps the node's [ledger](crate::net::keys::Ledger) of keys equal to those of the other members, and on its disk.

use super::exit::ExitError;
use super::identity::DataDirectory;
use crate::net::gossip::{self, GossipError};
use crate::net::keys::{Entry, Scope};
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
/// The same after a round in which no member has answered: a large ledger needs longer on a slow link.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

pub(super) struct LedgerKeeper {
    node: NodeId,
    keys: Keys,
    /// That of a client, because the cluster may not have admitted this start yet.
    identity: Identity,
    resolver: Resolver,
    links: Mutex<BTreeMap<NodeId, Link>>,
}

impl LedgerKeeper {
    /// Read the ledger, and learn what was revoked while the node was down. Call this before the node serves.
    pub(super) async fn open(
        directory: &DataDirectory,
        keys: Keys,
        incarnation: u64,
    ) -> Result<LedgerKeeper, ExitError> {
        keys.keep_ledger_in(&directory.path).map_err(|why| ExitError::setup(why.to_string()))?;
        let keeper = LedgerKeeper {
            node: directory.node,
            keys: keys.clone(),
            identity: Identity { cluster: directory.cluster, node: None, start: Start::default(), keys: Some(keys) },
            resolver: Resolver::default(),
            links: Mutex::default(),
        };
        // Only the first start trusts the address in the directory. Later, the node may have been moved while it was down.
        if incarnation == 1 {
            keeper.record_own_key(&directory.members);
        }
        keeper.round(directory.members.clone(), ANSWER_TIME).await;
        Ok(keeper)
    }

    pub(super) async fn run(self, replica: Replica, stop: CancellationToken) {
        let failures = Repeated::default();
        let save = async || {
            if let Err(why) = self.keys.save_ledger().await {
                failures.warn("", why);
            }
        };
        let rounds = async {
            let mut answer_time = ANSWER_TIME;
            loop {
                save().await;
                until_next(INTERVAL).await;
                // Once the node has applied its own start, it has also applied all earlier moves, and so knows its address.
                // Each round records the key again, because a reload can change the key, and a move the address.
                if replica.state().node_start(self.node) == Some(&replica.start_noted()) {
                    self.record_own_key(&replica.places());
                }
                let is_answered = self.round(replica.places(), answer_time).await;
                answer_time = if is_answered { ANSWER_TIME } else { ANSWER_TIME_MAX };
            }
        };
        stop.run_until_cancelled(rounds).await;
        save().await;
    }

    /// The address must be current: whoever revokes that host revokes this key too.
    fn record_own_key(&self, members: &BTreeMap<NodeId, NodeAddress>) {
        if let Some(own) = members.get(&self.node) {
            // A full ledger stops no node.
            let _ = self.keys.learn(Entry::Use { serial: self.keys.serial(), node: own.to_string() });
        }
    }

    /// Returns whether another member has answered.
    async fn round(&self, mut members: BTreeMap<NodeId, NodeAddress>, answer_time: Duration) -> bool {
        members.remove(&self.node);
        self.links.lock().retain(|node, _| members.contains_key(node));
        let deadline = Instant::now() + answer_time;
        let asked = members.into_iter().map(|(node, name)| timeout(answer_time, self.learn_from(node, name, deadline)));
        join_all(asked).await.contains(&Ok(true))
    }

    async fn learn_from(&self, node: NodeId, name: NodeAddress, deadline: Instant) -> bool {
        // This lookup continues in the background, also if it takes longer than the round.
        let known = self.resolver.address(&name);
        let Some(address) = self.resolver.looked_up(&name).await.or(known) else { return false };
        let link = self.links.lock().remove(&node).filter(|link| link.address() == address);
        let link = link.unwrap_or_else(|| Link::new(self.identity.clone(), address, Some(node), Purpose::Client));
        // After a cut, a new connection works at once. The old one would wait for its next retransmission.
        if let Err(GossipError::NoResponse(_)) = gossip::learn(&link, &self.keys, Scope::All, deadline).await {
            return false;
        }
        self.links.lock().insert(node, link);
        true
    }
}
