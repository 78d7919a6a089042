//! Reports on which clients use the cluster, and how much.

use super::types::{Ino, SessionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The description that a mount gives of itself when it registers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountProfile {
    pub release: String,
    /// The mount options that differ from the defaults, separated by commas.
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
    /// The length of the period.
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

/// Whether a client is a mount. A mount that has not registered is recognized by the label of its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientKind {
    Mount(MountProfile),
    /// A mount of an earlier release: it has not registered, although the format of the state allows that.
    OldMount,
    /// A mount of any release in a cluster whose format does not allow registration yet, as during an upgrade.
    UnknownMount,
    Other,
}

/// What one client has done to a file, or to the entries of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathActivity {
    /// `None` stands for all files without a name.
    pub path: Option<Bytes>,
    pub session: SessionId,
    pub load: Load,
}

/// Selects deleted files by the place in the tree at which they had their last name. After a restore, the client asks
/// with such a filter which mounts still use the old files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedFilesFilter {
    /// Selects these inodes, and everything that is or was below them.
    pub within: Vec<Ino>,
    /// Also selects all deleted directories whose parent was this directory, with their files. The state does not know
    /// the name of a deleted directory, so a client cannot select one of them alone.
    pub directories_in: Option<Ino>,
}
