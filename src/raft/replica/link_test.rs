//! A leader's test of its links to the voters.
//!
//! Heartbeats are small, so they pass a link that loses large packets, as a tunnel with a wrong MTU does. The leader
//! may not notice such a link by itself either: if a follower forwards a write, no byte of it arrives. So the leader
//! sends each voter an *echo*, a message of several packets, which the voter sends back. An echo touches no disk, and
//! shares no connection with entries. So it waits neither for a slow disk nor behind a large write.

use crate::base::settings::Timing;
use crate::parts::Parts;
use crate::peers::links::call;
use crate::peers::messages::ECHO;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_net::{NetError, NodeId, Purpose};
use openraft::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The body of an echo. It fills a packet even on a network with jumbo frames.
static PADDING: [u8; 10 << 10] = [0; _];
/// Only echoes and [probes](crate::members::connectivity) use a node's links of this purpose.
const ECHO_LINK: Purpose = Purpose::Client;
/// How long an echo may take. At 2 Mbit/s, it takes about a second beside the entries for four followers.
pub const ECHO_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Passed {
    Sound,
    /// Responses arrive, but later than a heartbeat may take. A large write causes that for a while, if it fills the
    /// queue of a router. So only the leader's progress tells whether the link is good enough.
    Congested,
}

/// Resolves when the links to a majority have passed the test, with the voters whose links are congested.
pub async fn majority_passes(parts: &Parts, timing: Timing) -> BTreeSet<NodeId> {
    let voters = parts.voters();
    let others = voters.all().into_iter().filter(|node| *node != parts.own);
    let mut tests: FuturesUnordered<_> = others.map(|node| passes(parts, node, timing)).collect();
    let mut passed = BTreeMap::from([(parts.own, Passed::Sound)]);
    while let Some((node, how)) = tests.next().await {
        passed.insert(node, how);
        if voters.have_majority(|voter| passed.contains_key(&voter)) {
            break;
        }
    }
    passed.into_iter().filter(|(_, how)| *how == Passed::Congested).map(|(node, _)| node).collect()
}

/// Let the next test make new connections. After an outage, TCP may wait many seconds until it tries the old ones again.
pub fn forget_connections(parts: &Parts) {
    parts.peers.forget_links(ECHO_LINK);
}

/// Whether a majority has responded in time lately. openraft accepts proposals only then.
pub fn has_prompt_majority(parts: &Parts, timing: Timing) -> bool {
    let acknowledged = parts.metrics.read(|metrics| metrics.last_quorum_acked);
    acknowledged.is_some_and(|sent| sent.into_inner().elapsed() < timing.election_max)
}

async fn passes(parts: &Parts, node: NodeId, timing: Timing) -> (NodeId, Passed) {
    tokio::select! {
        biased;
        () = until_sound(parts, node, timing) => (node, Passed::Sound),
        () = until_congested(parts, node, timing) => (node, Passed::Congested),
    }
}

async fn until_sound(parts: &Parts, node: NodeId, timing: Timing) {
    while !echoes(parts, node, ECHO_LINK, &PADDING, ECHO_TIME).await {
        sleep(timing.heartbeat).await;
    }
    // Followers with hung disks refuse heartbeats, which is no fault of the link. So measure the link itself.
    while !echoes(parts, node, Purpose::Control, &[], 2 * timing.heartbeat).await {
        sleep(timing.heartbeat).await;
    }
}

async fn until_congested(parts: &Parts, node: NodeId, timing: Timing) {
    loop {
        // Most tests have ended by then.
        sleep(timing.heartbeat).await;
        let sent = std::time::Instant::now();
        let has_responded = echoes(parts, node, Purpose::Control, &[], ECHO_TIME).await;
        if has_responded && sent.elapsed() > 2 * timing.heartbeat {
            return;
        }
    }
}

async fn echoes(parts: &Parts, node: NodeId, purpose: Purpose, body: &'static [u8], time: Duration) -> bool {
    let Some(address) = parts.peers.address_of(node) else { return false };
    let link = parts.peers.link(node, address, purpose);
    // The time limit holds even while bytes move.
    let Ok(response) = timeout(time, call::<_, ()>(&link, ECHO, &(), Bytes::from_static(body), time)).await else {
        return false;
    };
    let Err(error) = response else { return true };
    // A node of an earlier release refuses the message, but has received it.
    matches!(error.get_ref().and_then(|error| error.downcast_ref()), Some(NetError::Refused { .. }))
}
