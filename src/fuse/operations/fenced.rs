//! Lists the fenced processes of a mount, so that somebody can restart them.

use crate::callers::process::Process;
use crate::mounted::Mounted;
use keelfs_fs::{Harm, HitProgram};
use std::sync::Weak;

/// A running process whose changes a mount refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FencedProcess {
    /// 0 stands for all callers in other pid namespaces.
    pub pid: u32,
    /// The name of the process, and what it has lost.
    pub program: HitProgram,
}

/// This handle does not keep the mount alive.
#[derive(Clone)]
pub struct Fences(pub(crate) Weak<Mounted>);

impl Fences {
    /// The running processes that have lost a lock or changes, in the order of their ids. The list is empty if the
    /// mount has ended. A mount knows of a loss only when it has reached the cluster again.
    ///
    /// After a loss, this blocks while it reads `/proc`.
    pub fn processes(&self) -> Vec<FencedProcess> {
        let Some(mounted) = self.0.upgrade() else { return Vec::new() };
        let fenced = |(process, harm): (Process, Harm)| FencedProcess {
            pid: process.pid,
            program: HitProgram { name: process.describe(), harm },
        };
        mounted.fencing.hit_processes().into_iter().map(fenced).collect()
    }
}
