//! Who uses the cluster, and how much.

use super::types::{Ino, SessionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What a mount tells about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountProfile {
    pub release: String,
    /// Those that differ from the defaults, separated by commas.
    pub options: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    pub changes: u64,
    pub bytes: u64,
}

/// The changes of the last seconds. Each list begins with the busiest item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// The time in which the changes were made.
    pub ns: u64,
    /// All mounts, and the other clients that have made changes.
    pub clients: Vec<ClientActivity>,
    pub paths: Vec<PathActivity>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientActivity {
    pub session: SessionId,
    /// Empty if the session has ended.
    pub label: String,
    pub kind: ClientKind,
    pub load: Load,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientKind {
    Mount(MountProfile),
    /// It has not registered, although the format of the state allows that.
    OldMount,
    /// No mount can register until all nodes are upgraded.
    UnknownMount,
    Other,
}

/// What one client has done to a file, or to the entries of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathActivity {
    /// `None`: files without a name, such as those that were deleted since.
    pub path: Option<Bytes>,
    pub session: SessionId,
    pub load: Load,
}

/// The part of the tree in which deleted files had their last name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedFilesFilter {
    /// These inodes, and all that is or was below them.
    pub within: Vec<Ino>,
    /// Also the directories that were deleted directly in this one. Their names are unknown.
    pub directories_in: Option<Ino>,
}
