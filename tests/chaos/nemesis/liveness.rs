//! Faults of the network that last until a connected majority works.
//!
//! The other nemeses heal their faults before they demand service. Here a majority without the leader, the *core*,
//! keeps sound links among its members. The other links stay bad until each mount of the core has written a file.

use super::{Context, Episode};
use crate::cluster::PATIENCE;
use crate::host::{self, Loss, Way, until};
use std::time::Instant;

/// So many writes must succeed on each mount, because the first one may precede a bad leader.
const WRITES: usize = 2;

/// The leader reaches only one node of the core, and keeps it from voting. With three nodes, the leader is deaf instead.
pub fn cuts(context: &mut Context) -> Episode {
    episode(context, |context, leader, core| {
        let reached = core[0];
        let is_deaf = context.cluster.size() == 3;
        let works = |from, to| (from, to) == (leader, reached) || ((from, to) == (reached, leader) && !is_deaf);
        outside(context, core)
            .filter(|(from, to)| !works(*from, *to))
            .map(|(from, to)| (from, to, Loss::Percent(100)))
            .collect()
    })
}

/// Large packets are lost in one direction, or in both.
pub fn small_packets(context: &mut Context) -> Episode {
    episode(context, |context, _, core| {
        let (to_core, from_core) = [(true, true), (true, false), (false, true)][context.rng.usize(0..3)];
        context.note(format!("large packets are lost to the core: {to_core}, from the core: {from_core}"));
        let is_lossy = |from| if core.contains(&from) { from_core } else { to_core };
        outside(context, core)
            .filter(|(from, _)| is_lossy(*from))
            .map(|(from, to)| (from, to, Loss::LargePackets))
            .collect()
    })
}

/// Each direction of each link has its own fault, or none.
pub fn mixed(context: &mut Context) -> Episode {
    episode(context, |context, _, core| {
        let losses = [Loss::Percent(100), Loss::LargePackets, Loss::AboveTrickle, Loss::AboveTrickle];
        let links = outside(context, core);
        let pick = |(from, to)| losses.get(context.rng.usize(0..=losses.len())).map(|loss| (from, to, *loss));
        let ways: Vec<Way> = links.filter_map(pick).collect();
        context.note(format!("{ways:?}"));
        ways
    })
}

/// Both directions of the links that are not within the core.
fn outside(context: &Context, core: &[u64]) -> std::vec::IntoIter<(u64, u64)> {
    let size = context.cluster.size();
    let all = (1..=size).flat_map(|from| (1..=size).map(move |to| (from, to)));
    let outside = all.filter(|(from, to)| from != to && !(core.contains(from) && core.contains(to)));
    outside.collect::<Vec<_>>().into_iter()
}

/// `choose` gets the leader and the core.
fn episode(context: &mut Context, choose: impl FnOnce(&mut Context, u64, &[u64]) -> Vec<Way>) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    let core = context.nodes_but(&[leader], context.cluster.minority() + 1);
    let ways = choose(context, leader, &core);
    super::network::hold(context, &ways, |context| {
        let begun = Instant::now();
        for node in core.repeat(WRITES) {
            if !until(PATIENCE.saturating_sub(begun.elapsed()), || writes(context, node)) {
                let state = context.cluster.describe();
                return Err(format!("the nodes {core:?} are connected, but mount {node} cannot write: {state}"));
            }
        }
        context.note(format!("the mounts {core:?} have written after {:.1} s", begun.elapsed().as_secs_f64()));
        Ok(())
    })
}

/// Whether the mount of this node stores a file of many packets.
fn writes(context: &Context, node: u64) -> bool {
    let file = format!("of={}/written-by-{node}", context.cluster.node(node).mount.display());
    host::try_run(&["dd", "if=/dev/urandom", &file, "bs=100K", "count=1", "conv=fsync,notrunc"]).is_ok()
}
