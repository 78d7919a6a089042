//! The records that help mounts through outages. Since format 13.

use super::hashed_map::HashedMap;
use super::records::Session;
use crate::{Incident, LogIndex, MountProfile, SessionId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default)]
pub(crate) struct Outages {
    /// Has an item for the session of each registered mount.
    pub courtesies: HashedMap<SessionId, Courtesy>,
    pub mounts: HashedMap<SessionId, MountProfile>,
    /// The most recently expired sessions of mounts, which are kept for their replies.
    pub ended: HashedMap<SessionId, Session>,
    /// By the entry that has reported the program, and its position in the report.
    pub incidents: HashedMap<(LogIndex, u32), Incident>,
}

/// Whether the session of a silent mount may outlive its lifetime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Courtesy {
    Granted,
    /// Another client has wanted one of the mount's locks. The mount's next request restores the courtesy.
    Withdrawn,
}

impl Outages {
    /// The contribution to the hash of the state.
    pub fn digests(&self) -> [(u64, u128); 4] {
        [self.courtesies.digest(), self.mounts.digest(), self.ended.digest(), self.incidents.digest()]
    }
}
