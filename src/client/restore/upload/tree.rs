//! What an upload remembers: all names and inodes that it has created, or is creating.
//!
//! An inode is entered here before its task has created it. So the tree refers to inodes by their *positions* in two
//! lists, and learns their numbers later.

use super::attributes::SavedAttributes;
use super::headroom::Headroom;
use crate::restore::steps::StepSender;
use crate::restore::tasks::Tasks;
use bytes::Bytes;
use keelfs_fs::*;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::SetOnce;
use tokio_util::task::TaskTracker;

/// The position of the hidden directory in [`Upload::directories`].
pub(super) const TOP: usize = 0;

/// The number of an inode that may not exist yet. The task that creates the inode sets it, and other tasks wait for it.
pub(super) type Created = Arc<SetOnce<Ino>>;

/// Fills the hidden directory. Call [`Upload::add`] for each item, [`Upload::end_archive`] after each archive, and
/// [`Upload::choose_expiries`] and [`Upload::finish`] after the last one.
pub struct Upload {
    pub(super) steps: StepSender,
    pub(super) tasks: Tasks,
    /// All directories so far, including those that were removed again.
    pub(super) directories: Vec<Directory>,
    /// All other inodes so far, including those that were removed again.
    pub(super) files: Vec<File>,
    pub(super) open: Option<OpenFile>,
    /// `None`: the limits are checked only when the tree is published.
    pub(super) headroom: Option<Headroom>,
    pub(super) expiry_rules: ExpiryRules,
}

pub struct ExpiryRules {
    /// See [`Plan::inherits_expiry`](crate::restore::Plan::inherits_expiry).
    pub inherits: bool,
    /// The duration of the folder in which the target is.
    pub seconds_of_folder: Option<i64>,
    /// See [`Plan::keeps_folder_deadlines`](crate::restore::Plan::keeps_folder_deadlines).
    pub keeps_folder_deadlines: bool,
    /// The `default-ttl` of the target, if the archive cannot say whether its top had one.
    pub kept_default_ttl: Vec<(Bytes, Bytes)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Child {
    /// A position in [`Upload::directories`].
    Directory(usize),
    /// A position in [`Upload::files`].
    File(usize),
}

pub(super) struct Directory {
    pub(super) ino: Created,
    /// Only for messages.
    pub(super) path: Vec<u8>,
    pub(super) entries: HashMap<Box<[u8]>, Child>,
    /// What the directory gets after the last archive.
    pub(super) metadata: SavedAttributes,
    /// Whether `metadata` comes from the archive or the snapshot.
    pub(super) is_described: bool,
}

/// Any inode that is no directory.
pub(super) struct File {
    pub(super) ino: Created,
    /// The number of the newest task that creates, completes or links this inode; 0 before the first one. Waiting for
    /// it is enough before a name is removed, because [`Tasks::wait_for`] waits for all earlier tasks too.
    pub(super) last_task: u64,
    /// The size of its data, which counts for quotas.
    pub(super) bytes: u64,
    pub(super) expiry: Option<ExpiryChange>,
}

/// The file whose data is being read from the archive.
pub(super) struct OpenFile {
    /// A position in [`Upload::files`].
    pub(super) file: usize,
    pub(super) path: Vec<u8>,
    /// What the file gets after its data.
    pub(super) metadata: SavedAttributes,
    /// The tasks that write its data.
    pub(super) writes: TaskTracker,
}

impl Upload {
    /// `metadata` is what the hidden directory gets unless an archive describes it.
    pub fn new(
        steps: StepSender,
        hidden: Ino,
        metadata: SavedAttributes,
        headroom: Option<Headroom>,
        expiry_rules: ExpiryRules,
    ) -> Upload {
        let top = Directory {
            ino: Arc::new(SetOnce::from(hidden)),
            path: Vec::new(),
            entries: HashMap::new(),
            metadata,
            is_described: false,
        };
        Upload {
            steps,
            tasks: Tasks::default(),
            directories: vec![top],
            files: Vec::new(),
            open: None,
            headroom,
            expiry_rules,
        }
    }

    /// Returns the file's position.
    pub(super) fn push_file(&mut self, ino: Created, bytes: u64, expiry: Option<ExpiryChange>) -> usize {
        self.files.push(File { ino, last_task: 0, bytes, expiry });
        self.files.len() - 1
    }

    pub(super) fn find(&self, path: &[u8]) -> Option<Child> {
        let mut at = Child::Directory(TOP);
        for name in path.split(|byte| *byte == b'/') {
            let Child::Directory(directory) = at else { return None };
            at = *self.directories[directory].entries.get(name)?;
        }
        Some(at)
    }
}
