//! Which chains are deleted.
//!
//! The settings promise `keep` intact chains, and the history that so many chains have if none ends early. Both must
//! remain, because many causes begin a chain early, and some do so each night.
//!
//! Decision: history is the time from each archive to the next, but at most one interval. A count of archives would let
//! repeated runs displace older nights. An age would let a long pause or a wrong clock displace them all. Cost: while
//! chains are short, the directory has more than `keep` full backups.

use super::super::series::{Archive, Series, start_of};
use super::super::verify::{Progress, check_chain};
use super::plan::Plan;
use std::time::Duration;

/// What to do with the older chains.
pub struct Pruning {
    /// The archives to delete, oldest first.
    pub surplus: Vec<Archive>,
    /// For each chain that stays without counting: why it cannot be restored.
    pub damage: Vec<String>,
}

impl Plan {
    /// The caller has verified the newest chain. Only intact chains count, and all chains older than those go.
    pub fn pruning(&self, series: &Series, progress: Progress) -> Pruning {
        let mut chains = chains_of_newest_tree(series);
        let mut damage = Vec::new();
        let mut unread = chains.len().saturating_sub(1);
        let mut surplus = self.surplus_chains(&chains);
        // If nothing can go, nothing is read.
        while surplus > 0 && unread > surplus {
            unread -= 1;
            if let Err(why) = check_chain(chains[unread], progress) {
                damage.push(why);
                chains.remove(unread);
                surplus = self.surplus_chains(&chains);
            }
        }
        Pruning { surplus: chains[..surplus].concat(), damage }
    }

    /// How many archives these settings do not keep, if all are intact.
    pub(crate) fn surplus_archives(&self, series: &Series) -> usize {
        let chains = chains_of_newest_tree(series);
        chains[..self.surplus_chains(&chains)].concat().len()
    }

    /// How many of the oldest chains may go, if the others are intact.
    fn surplus_chains(&self, chains: &[&[Archive]]) -> usize {
        let interval = Duration::from_secs(self.every_seconds);
        let intervals = self.keep.saturating_sub(1).saturating_mul(self.increments.saturating_add(1));
        // The margin is for imprecise timers, and for summer time.
        let mut missing = interval.saturating_mul(intervals).saturating_sub(interval / 2);
        let mut next: Option<&Archive> = None;
        for (older, chain) in chains.iter().enumerate().rev() {
            for archive in chain.iter().rev() {
                let gap = next.and_then(|next| next.time.duration_since(archive.time).ok()).unwrap_or_default();
                missing = missing.saturating_sub(gap.min(interval));
                next = Some(archive);
            }
            if missing.is_zero() && chains.len() - older >= self.keep as usize {
                return older;
            }
        }
        0
    }
}

/// A run with a scoped certificate saves only one directory. Its chains are no substitute for those of another path.
fn chains_of_newest_tree(series: &Series) -> Vec<&[Archive]> {
    let tree_of = |chain: &[Archive]| chain.iter().find_map(|archive| Some(start_of(&archive.path).ok()?.path));
    let mut chains = series.chains();
    let newest = chains.last().and_then(|chain| tree_of(chain));
    chains.retain(|chain| tree_of(chain).is_none_or(|tree| Some(tree) == newest));
    chains
}
