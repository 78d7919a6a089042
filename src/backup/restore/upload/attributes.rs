//! The attributes that a backup or a snapshot has saved, and that the restored inodes get.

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

/// Those attributes of the tree's top directory that the caller gives to the target when the tree becomes visible.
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

    /// The memory that the values of the extended attributes take.
    pub(super) fn xattr_bytes(&self) -> usize {
        self.xattrs.iter().map(|(_, value)| value.len()).sum()
    }

    pub async fn apply(&self, steps: &StepSender, ino: Ino) -> Result<(), Failure> {
        steps.set_attributes(ino, self.changes).await?;
        steps.set_xattrs(ino, &self.xattrs).await
    }
}

/// Makes the error for a member whose expiry or quota cannot be parsed.
pub(super) fn invalid(path: &[u8]) -> impl Fn(Refusal) -> Failed + '_ {
    |_| Failed::because(path, "its expiry or its quota is invalid")
}
