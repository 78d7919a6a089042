//! What the cluster knows of the programs that an outage has hit.
//!
//! For example, a mount is cut off for so long that a program loses its lock. The mount then fences the program: it
//! refuses the program's changes. The mount reports that to the cluster, and `keelfs status` shows the [`Incident`].

use super::types::{SessionId, Timestamp};
use serde::{Deserialize, Serialize};

/// The first format in which mounts report the programs that an outage has hit.
///
/// The same format also gives every mount [courtesy](crate::COURTESY_NS): if the mount is silent, its session lives on
/// while nobody needs what the session holds. Before, only a mount with a delegation for write-behind got courtesy.
pub const OUTAGES_FORMAT: u32 = 13;

/// What has happened to a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Harm {
    LostLock,
    /// Changes that a mount with write-behind had queued for the program have not reached the cluster.
    LostChanges,
    /// The program uses a mount whose process has ended.
    DeadMount,
}

impl Harm {
    /// The words that follow the name of the program in a message.
    pub fn describe(self) -> &'static str {
        match self {
            Harm::LostLock => "lost a lock",
            Harm::LostChanges => "lost changes",
            Harm::DeadMount => "used a dead mount",
        }
    }
}

/// A program that an outage has harmed, as its mount reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HitProgram {
    /// Names a process, a container or a service, for people to read.
    pub name: String,
    pub harm: Harm,
}

/// The cluster's record of a program that an outage has hit, and of what the mount has done about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    pub session: SessionId,
    /// The label of the session, which names the machine and the mount point.
    pub label: String,
    pub time: Timestamp,
    pub program: HitProgram,
    /// `true` if the mount has killed the program, so that it is restarted. `false` if the program still has the
    /// problem: it is fenced, or [stranded](Incident::is_stranded).
    pub is_restarted: bool,
}

impl Incident {
    /// Whether the program is *stranded*: a container or service that does not work until somebody restarts it.
    ///
    /// A mount reports a stranded program as `DeadMount`, and not restarted. That combination is unambiguous: "not
    /// restarted" otherwise means fenced, and no program is ever fenced because of a dead mount. A new variant of
    /// [`Harm`] would be plainer, but nodes of earlier releases could not decode it.
    ///
    /// The details are in `program.name`: the name of the program and what is wrong, then a semicolon, and then advice.
    pub fn is_stranded(&self) -> bool {
        !self.is_restarted && self.program.harm == Harm::DeadMount
    }
}
