//! What the cluster keeps so that mounts get through outages. Since format 13.

use super::hashed_map::HashedMap;
use super::records::Session;
use crate::{Incident, LogIndex, MountProfile, SessionId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default)]
pub(crate) struct Outages {
    /// The sessions of mounts.
    pub courtesies: HashedMap<SessionId, Courtesy>,
    pub mounts: HashedMap<SessionId, MountProfile>,
    /// The latest of them that have expired. Their replies are kept.
    pub ended: HashedMap<SessionId, Session>,
    /// By the entry of the report, and the position in the report.
    pub incidents: HashedMap<(LogIndex, u32), Incident>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Courtesy {
    Granted,
    /// Until the mount is heard again, because another client has wanted one of its locks.
    Withdrawn,
}

impl Outages {
    pub fn digests(&self) -> [(u64, u128); 4] {
        [self.courtesies.digest(), self.mounts.digest(), self.ended.digest(), self.incidents.digest()]
    }
}
