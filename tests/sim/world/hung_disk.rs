//! A scripted run: a follower's disk hangs, the leader offers a snapshot of entries that the follower has applied, and
//! the follower crashes. The leader must not believe that those entries were stored.
//!
//! Random faults do not find this. The leader offers the snapshot only after timeouts, by which time a busy cluster has
//! a snapshot beyond the follower's entries.

use super::World;
use crate::invariants::Check;
use crate::nemesis::leader;
use crate::node;
use keelfs_net::NodeId;

/// Has five data nodes, and no ballast.
const SEED: u64 = 4;
const HUNG_NODE: NodeId = 5;
/// Enough for the leader to purge its log.
const PIECES: u64 = 16;
/// Enough for the offer of a snapshot, and the response. Some seconds later, the housekeeping would end the hang: a
/// simulated log is written at once when a blocking call waits for it.
const OFFER_MS: u64 = 500;

pub fn play() -> Check {
    let mut world = World::scripted(SEED);
    world.write("before", 1)?;
    let leader_id = leader(&world.nodes).filter(|id| *id != HUNG_NODE).ok_or("void: no other node leads")?;
    let leader = node::of(&world.nodes, leader_id).replica().ok_or("the leader is down")?;
    let follower = node::of(&world.nodes, HUNG_NODE).replica().ok_or("the follower is down")?;

    node::of_mut(&mut world.nodes, HUNG_NODE).hang_disk();
    world.write("during", PIECES)?;
    world.until("the leader purges what the disk lacks", |_| leader.status().purged > follower.holds().0)?;
    world.wait(OFFER_MS)?;
    let snapshot = leader.status().snapshot;
    if follower.status().applied < snapshot || follower.holds().0 >= snapshot {
        return Err("void: the snapshot does not end with an entry that is applied, but not stored".into());
    }

    drop(follower);
    world.stop(HUNG_NODE, None);
    world.start(HUNG_NODE)?;
    let applied = leader.status().applied;
    let holds = |world: &World| node::of(&world.nodes, HUNG_NODE).replica().map(|replica| replica.holds().0);
    world.until("the follower catches up", |world| holds(world) >= Some(applied))
}
