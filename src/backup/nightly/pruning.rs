//! Decides which old chains are deleted after a nightly backup.
//!
//! Take `--keep 2 --increments 6`. Right after a full backup, the two newest chains then reach back seven nights. But a
//! chain may begin early, for example after damage, and some causes recur each night. Two such chains would reach back
//! only one night. So the settings promise two things, and both must remain: `keep` intact chains, and as much history
//! as so many chains have if none ends early.
//!
//! Decision: history is the sum of the times from each archive to the next, where each counts for at most one interval.
//! If archives were counted instead, repeated runs in one night would displace older nights. If their age counted, a
//! long pause or a wrong clock would displace them all. Cost: while chains are short, the directory has more than
//! `keep` full backups.

use super::super::series::{Archive, Series, start_of};
use super::super::verify::{Progress, check_chain};
use super::plan::Plan;
use std::time::Duration;

/// What to do with the older chains.
pub struct Pruning {
    /// The archives to delete, oldest first.
    pub surplus: Vec<Archive>,
    /// For each damaged chain that was found: why it cannot be restored. Such a chain stays, but does not count.
    pub damage: Vec<String>,
}

impl Plan {
    /// Find the archives to delete. The caller has verified the newest chain. Only intact chains count as kept, and all
    /// chains that are older than the kept ones go.
    pub fn pruning(&self, series: &Series, progress: Progress) -> Pruning {
        let mut chains = chains_of_newest_tree(series);
        let mut damage = Vec::new();
        // Both count chains from the oldest one: those that were not verified, and those that may go.
        let mut unread = chains.len().saturating_sub(1);
        let mut surplus = self.surplus_chains(&chains);

        // Verify the chains that would stay, newest first. For each damaged one, older chains must stay instead. If
        // nothing can go, nothing is read.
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
        // Half an interval is a margin for imprecise timers, and for summer time.
        let mut missing_history = interval.saturating_mul(intervals).saturating_sub(interval / 2);

        // Go back from the newest archive, until both promises are met.
        let mut next: Option<&Archive> = None;
        for (older_chains, chain) in chains.iter().enumerate().rev() {
            for archive in chain.iter().rev() {
                let gap = next.and_then(|next| next.time.duration_since(archive.time).ok()).unwrap_or_default();
                missing_history = missing_history.saturating_sub(gap.min(interval));
                next = Some(archive);
            }
            let kept_chains = chains.len() - older_chains;
            if missing_history.is_zero() && kept_chains >= self.keep as usize {
                return older_chains;
            }
        }
        0
    }
}

/// The chains that have saved the same path as the newest chain, or whose path cannot be read. A run with a scoped
/// certificate saves only one directory, and its chains are no substitute for those of another path.
fn chains_of_newest_tree(series: &Series) -> Vec<&[Archive]> {
    let tree_of = |chain: &[Archive]| chain.iter().find_map(|archive| Some(start_of(&archive.path).ok()?.path));
    let mut chains = series.chains();
    let newest = chains.last().and_then(|chain| tree_of(chain));
    chains.retain(|chain| tree_of(chain).is_none_or(|tree| Some(tree) == newest));
    chains
}
