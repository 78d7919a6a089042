//! The records that help mounts through outages. Since format 13.
//!
//! For example, a mount is cut off from the cluster for longer than the lifetime of its session. The session then gets
//! *courtesy*: it lives on while no other client needs its locks or its borrowed inodes (`commands/courtesy.rs`). If
//! the session expires after all, its replies are kept, so that the returning mount learns which of its requests were
//! executed.
//!
//! The cluster can tell a mount from other clients because a mount *registers*, with the command `RegisterMount`.

use super::hashed_map::HashedMap;
use super::records::Session;
use crate::{Incident, LogIndex, MountProfile, SessionId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default)]
pub(crate) struct Outages {
    /// For the session of each registered mount, whether it gets courtesy.
    pub courtesies: HashedMap<SessionId, Courtesy>,
    /// The release and the options of each registered mount.
    pub mounts: HashedMap<SessionId, MountProfile>,
    /// The most recently expired sessions of mounts, which are kept for their replies.
    pub ended: HashedMap<SessionId, Session>,
    /// The programs that mounts have fenced or restarted. A mount reports several programs in one entry, so the key is
    /// the index of that entry, and the position of the program in the report.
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
    /// What these maps contribute to the hash of the state: for each, the number of its items and their hash.
    pub fn digests(&self) -> [(u64, u128); 4] {
        [self.courtesies.digest(), self.mounts.digest(), self.ended.digest(), self.incidents.digest()]
    }
}
