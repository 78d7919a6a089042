//! The records that help mounts through outages. Since format 13.
//!
//! For example, a mount is cut off from the cluster. Its session gets *courtesy*: it lives on while nobody needs what
//! it holds (`commands/courtesy.rs`). If the session expires after all, its replies are kept, so that the returning
//! mount learns which of its requests were executed.

use super::hashed_map::HashedMap;
use super::records::Session;
use crate::{Incident, LogIndex, MountProfile, SessionId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default)]
pub(crate) struct Outages {
    /// For the session of each registered mount, whether it gets courtesy.
    pub courtesies: HashedMap<SessionId, Courtesy>,
    /// How each registered mount has described itself.
    pub mounts: HashedMap<SessionId, MountProfile>,
    /// The latest sessions of mounts that have expired. Their replies are kept.
    pub ended: HashedMap<SessionId, Session>,
    /// The programs that mounts have fenced or restarted, by the entry of the report and the position in the report.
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
