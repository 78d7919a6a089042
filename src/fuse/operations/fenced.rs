//! Lists the processes that may no longer change files on a mount, so that somebody can restart them.
//!
//! When the mount's session ends, as in a long partition, its programs lose their locks, and the changes that
//! write-behind had queued. The mount then *fences* those programs: it refuses their further changes.

use crate::callers::process::Process;
use crate::mounted::Mounted;
use keelfs_fs::{Harm, HitProgram};
use std::sync::Weak;

/// A running process whose changes a mount refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FencedProcess {
    /// The id of the process. Callers in a pid namespace that the mount cannot see have no id here, so 0 stands for
    /// all of them.
    pub pid: u32,
    /// The name of the process, and what it has lost.
    pub program: HitProgram,
}

/// A handle for listing the fenced processes of a mount. The handle does not keep the mount alive.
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
