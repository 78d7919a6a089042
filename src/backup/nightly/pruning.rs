//! Decides which old chains are deleted after a nightly backup.
//!
//! Keeping the newest `--keep` chains is not enough. Take `--keep 2 --increments 6`: right after a full backup, the two
//! newest chains reach back seven nights. But a run begins a new chain early if it finds the newest one damaged, for
//! example, and that can happen every night. The two newest chains would then reach back only one night.
//!
//! So pruning also measures the *history* that the chains cover: the sum of the times from each archive to the next.
//! Old chains are deleted only as far as two promises still hold:
//!
//! 1. `keep` intact chains remain.
//! 2. The remaining chains cover the history of `keep - 1` complete chains: seven nights in the example.
//!
//! Decision: the time between two archives counts for at most one interval between backups. If the age of archives
//! counted instead, a long pause or a wrong clock would displace them all. If their number counted, repeated runs in
//! one night would displace older nights. Cost: while chains are short, the directory has more than `keep` full
//! backups.

use super::super::series::{Archive, Series, start_of};
use super::super::verify::{Progress, check_chain};
use super::plan::Plan;
use std::time::Duration;

pub struct Pruning {
    /// The archives to delete, oldest first.
    pub surplus: Vec<Archive>,
    /// For each damaged chain that was found: why it cannot be restored. Such a chain is not deleted in this run, but
    /// does not count towards the promises.
    pub damage: Vec<String>,
}

impl Plan {
    /// The caller has already verified the newest chain.
    pub fn pruning(&self, series: &Series, progress: Progress) -> Pruning {
        // The chains before `first_kept` are surplus, if all newer ones are intact.
        let mut chains = chains_of_newest_path(series);
        let mut first_kept = self.surplus_chains(&chains);
        let mut damage = Vec::new();

        // Verify the other kept chains, newest first. That is needed only as long as any chain would be deleted.
        let newest = chains.len().saturating_sub(1);
        for position in (0..newest).rev() {
            let is_nothing_surplus = first_kept == 0;
            let are_all_kept_verified = position < first_kept;
            if is_nothing_surplus || are_all_kept_verified {
                break;
            }
            if let Err(why) = check_chain(chains[position], progress) {
                damage.push(why);
                chains.remove(position);
                first_kept = self.surplus_chains(&chains);
            }
        }
        Pruning { surplus: chains[..first_kept].concat(), damage }
    }

    /// How many archives these settings do not keep, if all are intact.
    pub fn surplus_archives(&self, series: &Series) -> usize {
        let chains = chains_of_newest_path(series);
        chains[..self.surplus_chains(&chains)].concat().len()
    }

    /// How many of the oldest chains may go, provided that all newer chains are intact.
    fn surplus_chains(&self, chains: &[&[Archive]]) -> usize {
        let mut missing_history = self.promised_history();

        let mut newer: Option<&Archive> = None;
        for (older_chains, chain) in chains.iter().enumerate().rev() {
            for archive in chain.iter().rev() {
                if let Some(newer) = newer {
                    missing_history = missing_history.saturating_sub(self.history_between(archive, newer));
                }
                newer = Some(archive);
            }
            let kept_chains = chains.len() - older_chains;
            if missing_history.is_zero() && kept_chains >= self.keep as usize {
                return older_chains;
            }
        }
        0
    }

    /// The history of `keep - 1` complete chains, because the newest chain may have just begun. A complete chain covers
    /// one interval for its full backup, and one for each increment.
    fn promised_history(&self) -> Duration {
        let interval = Duration::from_secs(self.every_seconds);
        let intervals = self.keep.saturating_sub(1).saturating_mul(self.increments.saturating_add(1));
        // Half an interval less is accepted, as a margin for imprecise timers and for summer time.
        interval.saturating_mul(intervals).saturating_sub(interval / 2)
    }

    /// If a clock was set back, the time counts as zero.
    fn history_between(&self, archive: &Archive, next: &Archive) -> Duration {
        let gap = next.time.duration_since(archive.time).unwrap_or_default();
        gap.min(Duration::from_secs(self.every_seconds))
    }
}

/// The chains that have saved the same path of the tree as the newest chain, or whose path cannot be read.
///
/// A run with a scoped certificate saves only one directory of the tree. Its chains are no substitute for chains that
/// have saved another path, so those other chains are neither counted nor deleted.
fn chains_of_newest_path(series: &Series) -> Vec<&[Archive]> {
    let saved_path = |chain: &[Archive]| chain.iter().find_map(|archive| Some(start_of(&archive.path).ok()?.path));
    let mut chains = series.chains();
    let newest_path = chains.last().and_then(|chain| saved_path(chain));
    chains.retain(|chain| saved_path(chain).is_none_or(|path| Some(path) == newest_path));
    chains
}
