//! Gives restored files and directories the attributes that were saved with them: mode, owner, times and extended
//! attributes.
//!
//! A restore to `/app`, the *target*, first [uploads](super) the tree into a hidden directory. Each inode gets its
//! [`SavedAttributes`] there. Then one command makes the tree visible at `/app`. Three attributes of `/app` itself are
//! set only at that point or later, and wait in [`Top`].

use crate::own_credentials;
use crate::restore::steps::StepSender;
use crate::restore::tasks::Failed;
use bytes::Bytes;
use keelfs_archive::Member;
use keelfs_fs::*;
use keelfs_proxy::Failure;

/// The attributes that a restored inode gets.
#[derive(Clone, Default)]
pub struct SavedAttributes {
    /// The mode, the owner and the times.
    pub changes: AttributeChanges,
    pub xattrs: Vec<(Bytes, Bytes)>,
}

/// The saved attributes of the tree's top directory that the target gets only at the end of the restore.
pub struct Top {
    pub quota: Quota,
    /// When the directory is deleted automatically. This is set after the tree has become visible. Otherwise the hidden
    /// directory could expire during the restore.
    pub expiry: Option<ExpiryChange>,
    /// If the target exists already, the hidden directory is inside it, and deleting the hidden directory changes the
    /// target's modification time. So the saved time is set after that deletion.
    pub mtime: Option<TimeChange>,
}

impl SavedAttributes {
    /// The attributes for a directory that the archive does not describe.
    pub fn of_new_directory() -> SavedAttributes {
        let Credentials { uid, gid } = own_credentials();
        let changes =
            AttributeChanges { mode: Some(0o755), uid: Some(uid), gid: Some(gid), ..AttributeChanges::default() };
        SavedAttributes { changes, xattrs: Vec::new() }
    }

    /// The attributes of a *member*, which is one name in a tar archive.
    pub(super) fn of(member: &Member) -> SavedAttributes {
        let changes = AttributeChanges {
            mode: Some(member.mode),
            uid: Some(member.uid),
            gid: Some(member.gid),
            size: None,
            atime: Some(TimeChange::To(member.atime)),
            mtime: Some(TimeChange::To(member.mtime)),
        };
        SavedAttributes { changes, xattrs: member.xattrs.clone() }
    }

    /// The memory that the values of the extended attributes take. The upload limits the memory of its running tasks.
    pub(super) fn xattr_bytes(&self) -> usize {
        self.xattrs.iter().map(|(_, value)| value.len()).sum()
    }

    /// Give these attributes to an inode. The owner comes first, because a change of the owner removes the extended
    /// attribute with the file's capabilities.
    pub async fn apply(&self, steps: &StepSender, ino: Ino) -> Result<(), Failure> {
        steps.set_attributes(ino, self.changes).await?;
        steps.set_xattrs(ino, &self.xattrs).await
    }
}

/// Makes the error for a member whose expiry or quota cannot be parsed.
pub(super) fn invalid(path: &[u8]) -> impl Fn(Refusal) -> Failed + '_ {
    |_| Failed::because(path, "its expiry or its quota is invalid")
}
