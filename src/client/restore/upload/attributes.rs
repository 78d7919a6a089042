//! Gives restored files and directories the attributes that were saved with them.

use crate::own_credentials;
use crate::restore::steps::StepSender;
use crate::restore::tasks::Failed;
use bytes::Bytes;
use keelfs_archive::Member;
use keelfs_fs::*;
use keelfs_proxy::Failure;

#[derive(Clone, Default)]
pub struct SavedAttributes {
    /// The mode, the owner and the times.
    pub changes: AttributeChanges,
    pub xattrs: Vec<(Bytes, Bytes)>,
}

/// The saved attributes of the tree's top directory that the target gets only at the end of the restore.
pub struct Top {
    pub quota: Quota,
    /// This is set after the tree has become visible. Otherwise the hidden directory could expire during the restore.
    pub expiry: Option<ExpiryChange>,
    /// This is set after the hidden directory is deleted from an existing target, which changes the target's time.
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

    pub(super) fn xattr_bytes(&self) -> usize {
        self.xattrs.iter().map(|(_, value)| value.len()).sum()
    }

    /// The owner comes first, because a change of the owner removes the extended attribute with the file's
    /// capabilities.
    pub async fn apply(&self, steps: &StepSender, ino: Ino) -> Result<(), Failure> {
        steps.set_attributes(ino, self.changes).await?;
        steps.set_xattrs(ino, &self.xattrs).await
    }
}

pub(super) fn invalid(path: &[u8]) -> impl Fn(Refusal) -> Failed + '_ {
    |_| Failed::because(path, "its expiry or its quota is invalid")
}
