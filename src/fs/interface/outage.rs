//! What the cluster knows of the programs that an outage has hit.
//!
//! For example, a mount is cut off for so long that a program loses its lock. The mount then fences the program: it
//! refuses the program's changes. The mount reports that to the cluster, and `keelfs status` shows the [`Incident`].

use super::types::{SessionId, Timestamp};
use serde::{Deserialize, Serialize};

/// The first format in which every mount gets [courtesy](crate::COURTESY_NS), and reports its programs.
pub const OUTAGES_FORMAT: u32 = 13;

/// What has happened to a program.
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

/// A program that an outage has harmed, as its mount reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HitProgram {
    /// Names a process, a container or a service, for people to read.
    pub name: String,
    pub harm: Harm,
}

/// A program that a mount refuses now, or that the mount has killed so that the program starts anew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    pub session: SessionId,
    /// The label of the session, which names the machine and the mount point.
    pub label: String,
    pub time: Timestamp,
    pub program: HitProgram,
    /// `true` if the mount has killed the program for a restart, `false` if the problem persists.
    pub is_restarted: bool,
}

impl Incident {
    /// Whether the program is a container or service that does not work, and waits for a restart.
    ///
    /// Such a report has no variant of its own, so that nodes of earlier releases can store it. It is marked by a
    /// combination that has no other use: `DeadMount` without a restart. (No mount fences a program for a dead mount.)
    /// In such a report, the name of the program continues with what is wrong, a semicolon, and what to do.
    pub fn is_stranded(&self) -> bool {
        !self.is_restarted && self.program.harm == Harm::DeadMount
    }
}
