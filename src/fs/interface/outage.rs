//! What the cluster knows of the programs that an outage has hit. Mounts report them, and `keelfs status` shows each
//! [`Incident`].

use super::types::{SessionId, Timestamp};
use serde::{Deserialize, Serialize};

/// The first format in which mounts report the programs that an outage has hit. It also gives
/// [courtesy](crate::COURTESY_NS) to every mount, and not only to borrowers.
pub const OUTAGES_FORMAT: u32 = 13;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Harm {
    LostLock,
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HitProgram {
    /// Names a process, a container or a service, for people to read.
    pub name: String,
    pub harm: Harm,
}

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
    /// The encoding is unambiguous, because no program is fenced for a dead mount. A new variant of [`Harm`] would be
    /// plainer, but nodes of earlier releases could not decode it.
    ///
    /// `program.name` has the name of the program and what is wrong, then a semicolon, and then advice.
    pub fn is_stranded(&self) -> bool {
        !self.is_restarted && self.program.harm == Harm::DeadMount
    }
}
