//! A leader's test of its links to the voters.
//!
//! Heartbeats are small, so they pass a link that loses large packets, as a tunnel with a wrong MTU does. The leader
//! may not notice such a link by itself either: if a follower forwards a write, no byte of it arrives. So the leader
//! sends each voter an *echo*, a message of several packets, which the voter sends back. An echo touches no disk, and
//! has a connection of its own. So it waits neither for a slow disk nor behind a large write.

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
/// Raft sends nothing else on a node's links of this purpose.
const ECHO_LINK: Purpose = Purpose::Client;
/// How long an echo may take. At 2 Mbit/s, it takes about a second beside the entries for four followers.
pub const ECHO_TIME: Duration = Duration::from_secs(5);

/// How a link has passed the test.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Passed {
    Sound,
    /// The leader's own entries may fill the queue of a router, which delays all packets by seconds. An echo then
    /// proves nothing, and only the progress of these entries tells whether the link is good enough.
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

/// The commit index, if later entries are waiting.
pub fn waiting_after(parts: &Parts) -> Option<u64> {
    parts.metrics.read(|metrics| {
        let committed = metrics.local_committed.map_or(0, |id| id.index);
        (metrics.last_log_index > Some(committed)).then_some(committed)
    })
}

/// Resolves when the link to `node` has passed the test.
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
    while !is_prompt(parts, node, timing).await {
        sleep(timing.heartbeat).await;
    }
}

/// Resolves when entries wait, and `node` responds to a small message, but later than a heartbeat may take.
async fn until_congested(parts: &Parts, node: NodeId, timing: Timing) {
    loop {
        sleep(timing.heartbeat).await;
        if waiting_after(parts).is_none() {
            continue;
        }
        let sent = std::time::Instant::now();
        let has_responded = echoes(parts, node, Purpose::Control, &[], ECHO_TIME).await;
        if has_responded && sent.elapsed() > 2 * timing.heartbeat {
            return;
        }
    }
}

/// Whether the round trip to `node` is short enough. A link can deliver everything, but so late that each heartbeat
/// times out. The leader then refuses all changes, and still keeps the followers from voting.
async fn is_prompt(parts: &Parts, node: NodeId, timing: Timing) -> bool {
    // A delay that the leader's own entries cause ends by itself.
    if has_prompt_majority(parts, timing) || waiting_after(parts).is_some() {
        return true;
    }
    // A voter with a hung disk refuses heartbeats, which is no fault of the link.
    echoes(parts, node, Purpose::Control, &[], 2 * timing.heartbeat).await
}

/// Whether `node` responds to an echo with this body within `time`.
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
