//! Faults of the network: packets are dropped at the receiver. A node and its mount are always cut off together.

use super::held::{HeldLock, LostLock};
use super::{Context, Episode};
use crate::cluster::NODES_MAX;
use crate::host::{Loss, Way};
use std::time::Instant;

type Ways = Vec<Way>;

/// Cut the connections between these nodes and the others.
fn cut(some: &[u64]) -> Ways {
    pairs(|from, to| some.contains(&from) != some.contains(&to))
}

fn pairs(is_cut: impl Fn(u64, u64) -> bool) -> Ways {
    let all = (1..=NODES_MAX).flat_map(|from| (1..=NODES_MAX).map(move |to| (from, to)));
    all.filter(|(from, to)| from != to && is_cut(*from, *to)).map(|(from, to)| (from, to, Loss::Percent(100))).collect()
}

/// Drop packets, wait, and heal. True if anything was dropped.
pub(super) fn hold(
    context: &mut Context,
    ways: &Ways,
    during: impl FnOnce(&mut Context) -> Result<(), String>,
) -> Episode {
    context.cluster.network.drop_packets(ways);
    let held = during(context);
    let dropped = context.cluster.network.dropped();
    context.cluster.network.drop_packets(&[]);
    held?;
    context.cluster.wait_until_healthy()?;
    Ok(dropped > 0)
}

pub fn cut_minority(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    let minority = context.minority_but(leader);
    hold(context, &cut(&minority), |context| {
        context.hold_perhaps_until_calls_fail(3000, 7000);
        Ok(())
    })
}

pub fn cut_leader(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    hold(context, &cut(&[leader]), |context| {
        context.cluster.wait_for_leader_but(Some(leader))?;
        context.hold(1000, 5000);
        Ok(())
    })
}

pub fn cut_leader_minority(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    let mut minority = context.minority_but(leader);
    minority[0] = leader;
    hold(context, &cut(&minority), |context| {
        context.cluster.wait_for_leader_but(Some(leader))?;
        context.hold(1000, 5000);
        Ok(())
    })
}

/// The leader can send but not receive. Its heartbeats keep the others from electing a new leader until it gives way.
pub fn one_way(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    hold(context, &pairs(|_, to| to == leader), |context| {
        let begun = Instant::now();
        context.cluster.wait_for_leader_but(Some(leader))?;
        context.note(format!("new leader after {:.1} s", begun.elapsed().as_secs_f64()));
        context.hold(500, 3000);
        Ok(())
    })
}

/// The leader can receive but not send. The others elect a new leader, and the old one receives its messages.
pub fn mute_leader(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    hold(context, &pairs(|from, _| from == leader), |context| {
        let begun = Instant::now();
        context.cluster.wait_for_leader_but(Some(leader))?;
        context.note(format!("new leader after {:.1} s", begun.elapsed().as_secs_f64()));
        context.hold(500, 5000);
        Ok(())
    })
}

/// Each node reaches only its two neighbours, which makes a different majority for each.
pub fn ring(context: &mut Context) -> Episode {
    let ways = pairs(|from, to| ![1, NODES_MAX - 1].contains(&from.abs_diff(to)));
    hold(context, &ways, |context| {
        context.hold_perhaps_until_calls_fail(5000, 10_000);
        Ok(())
    })
}

pub fn lossy(context: &mut Context) -> Episode {
    let percent = context.rng.u64(5..=25);
    let ways = pairs(|_, _| true).into_iter().map(|(from, to, _)| (from, to, Loss::Percent(percent))).collect();
    hold(context, &ways, |context| {
        context.hold(4000, 8000);
        Ok(())
    })
}

/// Cut off a machine for longer than its mount's session lives, so that others get its locks.
pub fn cut_holder(context: &mut Context) -> Episode {
    let node = context.any_node();
    let other = context.nodes_but(&[node], 1)[0];
    let held = HeldLock::by(context, node)?;
    let mut lost = None;
    let happened = hold(context, &cut(&[node]), |context| {
        context.cluster.wait_for_leader_but(Some(node))?;
        lost = Some(held.moves_to(context, other)?);
        Ok(())
    })?;
    lost.map_or(Ok(()), LostLock::expect_lost)?;
    Ok(happened)
}
