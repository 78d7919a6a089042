//! Comparison of the replicas' states.
//!
//! All replicas must compute the same state, but a bug or bad memory can make one differ. So from time to time, a node
//! asks the voters for the hash of their state at the index that it has just applied. If a majority of the voters
//! agrees on another hash, this node has *diverged*: it serves nothing more, leaves Raft and ends. If the hashes differ
//! and no majority agrees, the operator is informed and all nodes continue, because two of five nodes that agree may
//! both be wrong.

use crate::base::errors::ReplicaFailure;
use crate::base::pauses::until_next;
use crate::members::voters::Voters;
use crate::parts::Parts;
use crate::peers::messages::HASH_AT;
use crate::storage::machine::Raft;
use futures_util::future::join_all;
use keelfs_fs::LogIndex;
use keelfs_net::NodeId;
use keelfs_protocol::Comparison;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The states are compared after so many entries.
const COMPARE_ENTRIES: u64 = 500;
/// They are also compared after this time, if any entry was applied.
const COMPARE_TIME: Duration = Duration::from_secs(10);
/// Even a busy node makes at most one comparison in this time.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The other node may have to apply the entry first.
const ANSWER_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Continue,
    Undecided,
    /// A majority has this other hash.
    Diverged(u128),
}

#[derive(Clone, Copy)]
struct Compared {
    index: LogIndex,
    at: Instant,
}

/// The result of each comparison is stored in `last_result`, for the node's status.
pub async fn run(raft: Raft, parts: Arc<Parts>, last_result: Arc<Mutex<Comparison>>) {
    let mut previous: Option<Compared> = None;
    loop {
        until_next(LOOK_EVERY).await;
        let applied = parts.published.applied();
        let is_due = previous.is_none_or(|previous| {
            let new_entries = applied.0.saturating_sub(previous.index.0);
            new_entries >= COMPARE_ENTRIES || (new_entries > 0 && previous.at.elapsed() >= COMPARE_TIME)
        });
        if is_due && applied.0 > 0 {
            previous = Some(Compared { index: applied, at: Instant::now() });
            let divergence = compare(&parts, &last_result, applied).await;
            if let Some(why) = divergence {
                return stop_diverged(&raft, &parts, why).await;
            }
        }
    }
}

/// Returns an explanation if this node has diverged.
async fn compare(parts: &Parts, last_result: &Mutex<Comparison>, index: LogIndex) -> Option<String> {
    let Parts { own: node, peers, published, .. } = parts;
    // Only the hashes of the latest entries are kept.
    let own_hash = published.hash_at(index)?;
    let voters = parts.voters();

    let other_voters = peers.others().into_iter().filter(|(peer, _)| voters.all().contains(peer));
    let asked = other_voters.map(async |(peer, address)| {
        let (hash, _): (Option<u128>, _) = peers.ask((peer, address), HASH_AT, &index, ANSWER_TIME).await.ok()?;
        Some((peer, hash?))
    });
    let mut hashes: BTreeMap<NodeId, u128> = join_all(asked).await.into_iter().flatten().collect();
    // A learner is checked against the voters, but its hash does not count.
    if voters.all().contains(node) {
        hashes.insert(*node, own_hash);
    }

    let (agree, differ) = hashes.keys().copied().partition(|voter| hashes[voter] == own_hash);
    *last_result.lock() = Comparison { index: index.0, agree, differ };
    match decide(own_hash, &hashes, &voters) {
        Verdict::Continue => None,
        Verdict::Undecided => {
            tracing::error!(
                "the nodes have different states after entry {}, and no majority agrees: {}; stop writing, and run keelfs check",
                index.0,
                listed(&hashes)
            );
            None
        }
        Verdict::Diverged(other) => Some(format!(
            "the state of node {node} after entry {} ({own:032x}) differs from that of a majority ({}): it has diverged and \
             serves nothing more",
            index.0,
            listed(&hashes.into_iter().filter(|(_, hash)| *hash == other).collect()),
            own = own_hash
        )),
    }
}

async fn stop_diverged(raft: &Raft, parts: &Parts, why: String) {
    tracing::error!("{why}");
    parts.failure.report(ReplicaFailure::Diverged(why));
    if let Err(e) = raft.shutdown().await {
        tracing::error!("cannot stop raft: {e}");
    }
}

fn decide(own: u128, hashes: &BTreeMap<NodeId, u128>, voters: &Voters) -> Verdict {
    let have_majority = |hash: u128| voters.have_majority(|node| hashes.get(&node) == Some(&hash));
    let other = hashes.values().copied().find(|hash| *hash != own && have_majority(*hash));
    match other {
        Some(hash) => Verdict::Diverged(hash),
        None if hashes.values().all(|hash| *hash == own) || have_majority(own) => Verdict::Continue,
        None => Verdict::Undecided,
    }
}

fn listed(hashes: &BTreeMap<NodeId, u128>) -> String {
    let each: Vec<String> = hashes.iter().map(|(node, hash)| format!("node {node} {hash:032x}")).collect();
    each.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_all_voters_can_show_that_a_node_has_diverged() {
        let decided = |own: u128, hashes: &[(NodeId, u128)], voters: NodeId| {
            decide(own, &hashes.iter().copied().collect(), &Voters::from([(1..=voters).collect()]))
        };
        assert_eq!(decided(7, &[(1, 7), (2, 7), (3, 7)], 5), Verdict::Continue);
        assert_eq!(decided(7, &[(1, 7)], 5), Verdict::Continue, "no other node responds");
        assert_eq!(decided(7, &[(1, 7), (2, 8), (3, 8), (4, 8)], 5), Verdict::Diverged(8));
        assert_eq!(decided(8, &[(1, 7), (2, 8), (3, 8), (4, 8)], 5), Verdict::Continue);
        assert_eq!(decided(7, &[(1, 7), (2, 8), (3, 8)], 5), Verdict::Undecided, "two of five are no majority");
        assert_eq!(decided(7, &[(1, 7), (2, 8), (3, 9), (4, 9), (5, 8)], 5), Verdict::Undecided);
        assert_eq!(decided(7, &[(1, 7), (2, 8)], 2), Verdict::Undecided);
        // A learner has no vote, and can be wrong.
        assert_eq!(decided(7, &[(1, 8), (2, 8), (3, 7)], 3), Verdict::Diverged(8));
    }
}
