//! The attributes that a backup or a snapshot has saved, and that the restored inodes get.
//!
//! An [*upload*](super) builds the restored tree below a hidden directory. One command then makes the tree visible at
//! the *target*, the path to which the user restores. Each inode gets its [`SavedAttributes`] during the upload. Only a
//! few attributes of the top directory, [`Top`], are postponed until the tree becomes visible. A *member* is one name
//! in a tar archive.

use crate::archive::Member;
use crate::backup::restore::steps::StepSender;
use crate::backup::restore::tasks::Failed;
use crate::client::own_credentials;
use crate::fs::*;
use crate::proxy::Failure;
use bytes::Bytes;

/// The attributes that a restored inode gets.
#[derive(Clone, Default)]
pub struct SavedAttributes {
    /// The mode, the owner and the times.
    pub changes: AttributeChanges,
    pub xattrs: Vec<(Bytes, Bytes)>,
}

/// The saved attributes of the top directory that the target gets when the tree becomes visible.
///
/// If the hidden directory got the expiry, it could expire before the tree is visible. The modification time must be
/// set last: the hidden directory may be inside the target, and removing it from there changes the target's time.
pub struct Top {
    pub quota: Quota,
    pub expiry: Option<ExpiryChange>,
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
