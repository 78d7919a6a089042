//! Lists the processes that a mount refuses because they have lost a lock or changes, so that somebody can restart
//! them.

use crate::callers::process::Process;
use crate::mounted::Mounted;
use keelfs_fs::{Harm, HitProgram};
use std::sync::Weak;

/// A running process whose changes a mount refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FencedProcess {
    /// 0: any caller from another pid namespace.
    pub pid: u32,
    pub program: HitProgram,
}

/// A handle for listing the fenced processes of a mount. The handle does not keep the mount alive.
#[derive(Clone)]
pub struct Fences(pub(crate) Weak<Mounted>);

impl Fences {
    /// The running processes that have lost a lock or changes, in the order of their ids. A mount knows of a loss only
    /// when it has reached the cluster again. Blocks, but does not read `/proc` unless there was a loss.
    pub fn processes(&self) -> Vec<FencedProcess> {
        let Some(mounted) = self.0.upgrade() else { return Vec::new() };
        let fenced = |(process, harm): (Process, Harm)| FencedProcess {
            pid: process.pid,
            program: HitProgram { name: process.describe(), harm },
        };
        mounted.fencing.hit_processes().into_iter().map(fenced).collect()
    }
}
