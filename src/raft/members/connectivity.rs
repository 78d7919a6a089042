//! Which other members this node reaches. A leader knows that from its heartbeats, but followers exchange almost
//! nothing. For example, nodes 2 and 3 reach only the leader. All seems well, until the leader's machine reboots, and no
//! election can succeed. So each node *probes* its links, and `keelfs status` combines the results of all nodes.
//!
//! A probe is larger than one packet, because a link with a wrong MTU passes heartbeats, but no data. Such a link
//! blocks the probe's connection, so only the leader's test of its links shares that connection.
//!
//! The results serve only monitoring, and the commands that stop a node on purpose. Raft does not depend on them.

use super::admission::AdmissionControl;
use crate::base::pauses::until_next;
use crate::peers::Peers;
use crate::peers::messages::{self, FORMAT_READ};
use bytes::Bytes;
use futures_util::future::join_all;
use keelfs_fs::FORMAT;
use keelfs_net::{NetError, NodeId, Purpose};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long one probe may take, also beside a download on a slow link.
const PROBE_TIME: Duration = Duration::from_secs(4);
/// The down time of a link that has just failed, or was never probed. Even in whole seconds, it differs from zero.
const DOWN_TIME_MIN: Duration = Duration::from_secs(1);
/// Fills a packet of the usual MTU, 1,500 bytes.
const PADDING: &[u8] = &[0; 1500];

#[derive(Default)]
pub struct Connectivity(Mutex<BTreeMap<NodeId, LinkHealth>>);

#[derive(Clone, Copy)]
enum LinkHealth {
    Works { probed: Instant },
    Fails { since: Instant },
}

impl Connectivity {
    /// For each other member, for how long no probe has reached it. Zero: the last probe has.
    pub fn down_times(&self, admission: &AdmissionControl) -> BTreeMap<NodeId, Duration> {
        let down_time = |node, health| match health {
            LinkHealth::Works { .. } => Duration::ZERO,
            LinkHealth::Fails { since } => {
                // The failures from before a member's restart say nothing about the link.
                let since = since.max(admission.appeared(node).unwrap_or(since));
                since.elapsed().max(DOWN_TIME_MIN)
            }
        };
        self.0.lock().iter().map(|(node, health)| (*node, down_time(*node, *health))).collect()
    }

    pub async fn run(&self, peers: &Peers, admission: &AdmissionControl, own: NodeId) {
        loop {
            let membership = admission.newest_membership();
            self.0.lock().retain(|node, _| membership.get_node(node).is_some());
            let mut probes = Vec::new();
            for (&node, member) in membership.nodes() {
                if node != own && self.is_due(node) {
                    probes.push(async move { self.record(node, probe(peers, node, &member.address).await) });
                }
            }
            join_all(probes).await;
            until_next(RETRY_INTERVAL).await;
        }
    }

    /// A new link counts as failing until a probe has succeeded.
    fn is_due(&self, node: NodeId) -> bool {
        match self.0.lock().entry(node).or_insert(LinkHealth::Fails { since: Instant::now() }) {
            LinkHealth::Works { probed } => probed.elapsed() >= PROBE_INTERVAL,
            LinkHealth::Fails { .. } => true,
        }
    }

    fn record(&self, node: NodeId, has_arrived: bool) {
        let now = Instant::now();
        let mut links = self.0.lock();
        let health = match links.get(&node) {
            _ if has_arrived => LinkHealth::Works { probed: now },
            Some(failing @ LinkHealth::Fails { .. }) => *failing,
            _ => LinkHealth::Fails { since: now },
        };
        links.insert(node, health);
    }
}

async fn probe(peers: &Peers, node: NodeId, address: &str) -> bool {
    let Some(address) = peers.address(node, address) else { return false };
    // Nodes of earlier releases answer this kind too, and ignore its body.
    let Ok(message) = messages::message(FORMAT_READ, &FORMAT, Bytes::from_static(PADDING)) else { return false };
    // Raft's own messages use the connections of the other purposes.
    let link = peers.link(node, address, Purpose::Client);
    let response = link.call(message, Instant::now() + PROBE_TIME).await;
    matches!(response, Ok(_) | Err(NetError::Refused { .. }))
}
