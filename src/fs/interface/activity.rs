//! Reports on which clients use the cluster, and how much. `queries/activity.rs` computes the reports.

use super::types::{Ino, SessionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The description that a mount gives of itself when it registers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountProfile {
    /// The release of keelfs that the mount runs.
    pub release: String,
    /// The mount options that differ from the defaults, separated by commas.
    pub options: String,
}

/// A number of changes, and the bytes of data that the changes have carried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    pub changes: u64,
    pub bytes: u64,
}

/// The changes of the last seconds. Each list begins with the busiest item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// The length of the period in which the changes were made, in nanoseconds.
    pub ns: u64,
    /// All mounts, and the other clients that have made changes.
    pub clients: Vec<ClientActivity>,
    pub paths: Vec<PathActivity>,
}

/// The changes that one client has made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientActivity {
    pub session: SessionId,
    /// Empty if the session has ended.
    pub label: String,
    pub kind: ClientKind,
    pub load: Load,
}

/// Whether a client is a mount. A mount *registers* with [`Command::RegisterMount`](crate::Command::RegisterMount). A
/// mount that has not registered is recognized by the label of its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientKind {
    /// A mount that has registered.
    Mount(MountProfile),
    /// A mount of an earlier release: it has not registered, although the format of the state allows that.
    OldMount,
    /// A mount of any release in a cluster whose format does not allow registration yet, as during an upgrade.
    UnknownMount,
    /// A client that is not a mount.
    Other,
}

/// What one client has done to a file, or to the entries of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathActivity {
    /// `None` stands for all files without a name, such as files that were deleted after the change.
    pub path: Option<Bytes>,
    pub session: SessionId,
    pub load: Load,
}

/// Selects deleted files by the place in the tree at which they had their last name.
///
/// For example, a restore of `/app` deletes the old files, but programs may still have them open. The client then asks
/// with such a filter which mounts still use those files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedFilesFilter {
    /// Selects these inodes, and everything that is or was below them.
    pub within: Vec<Ino>,
    /// Also selects all deleted directories whose parent was this directory, with their files.
    ///
    /// Suppose that `/srv/app` was deleted, and is now restored. The state knows the parent of a deleted directory, but
    /// not its name. So the client cannot select the old `/srv/app` alone, and gives the inode of `/srv` here.
    pub directories_in: Option<Ino>,
}
