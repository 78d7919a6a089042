//! What the cluster knows of the programs that an outage has hit.

use super::types::{SessionId, Timestamp};
use serde::{Deserialize, Serialize};

/// The first format in which every mount gets [courtesy](crate::COURTESY_NS), and reports its programs.
pub const OUTAGES_FORMAT: u32 = 13;

/// What has happened to a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Harm {
    LostLock,
    LostChanges,
    /// It uses a mount whose process has ended.
    DeadMount,
}

impl Harm {
    /// What follows the name of the program in a sentence.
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
    /// For people: a process, a container or a service.
    pub name: String,
    pub harm: Harm,
}

/// A program that a mount refuses now, or that the mount has killed so that the program starts anew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    pub session: SessionId,
    /// That of the session. It names the machine and the mount point.
    pub label: String,
    pub time: Timestamp,
    pub program: HitProgram,
    pub is_restarted: bool,
}

impl Incident {
    /// Whether this is a container or service that does not work, and waits for a restart. No mount fences a program for
    /// a dead mount, so that harm marks such a report, and nodes of earlier releases can store it. The name of the
    /// program continues with what is wrong, a semicolon, and what to do.
    pub fn is_stranded(&self) -> bool {
        !self.is_restarted && self.program.harm == Harm::DeadMount
    }
}
