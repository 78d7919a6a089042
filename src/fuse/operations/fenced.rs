//! Lists the processes that a mount refuses after a loss, so that somebody can restart them.

use super::call::Mounted;
use crate::callers::process::Process;
use crate::fencing::holders::Holder;
use keelfs_fs::{Harm, HitProgram};
use std::collections::BTreeMap;
use std::sync::Weak;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FencedProcess {
    /// 0: any caller from another pid namespace.
    pub pid: u32,
    pub program: HitProgram,
}

/// It does not keep its mount alive.
#[derive(Clone)]
pub struct Fences(pub(crate) Weak<Mounted>);

impl Fences {
    /// The running processes that have lost a lock or changes, by their ids. A mount knows of a loss only when it has
    /// reached the cluster again. Blocks, but does not read `/proc` unless there was a loss.
    pub fn processes(&self) -> Vec<FencedProcess> {
        let Some(mounted) = self.0.upgrade() else { return Vec::new() };
        let holders = mounted.holders_of_lost_locks().into_iter().map(|process| (process, Harm::LostLock));
        let writers = mounted.losses.iter().flat_map(|losses| losses.hit_processes());
        let all = mounted.refusals.processes().into_iter().chain(holders);
        let all = all.chain(writers.map(|process| (process, Harm::LostChanges)));
        let by_id: BTreeMap<u32, _> = all.map(|(process, harm)| (process.pid, (process, harm))).collect();
        let fenced = |(process, harm): (Process, Harm)| FencedProcess {
            pid: process.pid,
            program: HitProgram { name: process.describe(), harm },
        };
        by_id.into_values().map(fenced).collect()
    }
}

impl Mounted {
    fn holders_of_lost_locks(&self) -> Vec<Process> {
        let mappers = self.open_files.fenced_mappers();
        let mut found: Vec<Process> =
            mappers.iter().filter_map(|mapper| Process::still_running(mapper.pid, mapper.started)).collect();
        let mut lost = self.holders.lost(self.volume.live_session());
        lost.retain(|holder| self.locks.holds(holder.ino, holder.requester));
        // Heirs of a descriptor are known only once they are refused.
        found.extend(lost.iter().flat_map(Holder::running));
        found
    }
}
