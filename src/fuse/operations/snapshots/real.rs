//! Replaces the made-up `.snapshots` by a real directory, when a program changes it.
//!
//! For example, `rsync` copies a tree that has a directory `.snapshots`, finds that the target seems to have one
//! already, and creates a file in it. The program may still have the made-up directory open, so requests about it go to
//! the real one.

use crate::callers::rights::{EXECUTE, WRITE};
use crate::files::alias::{Alias, SNAPSHOTS};
use crate::operations::call::{Call, typed};
use bytes::Bytes;
use fuser::{Errno, INodeNo};
use keelfs_fs::{AttributeChanges, Attributes, Command, FileKind, Ino, Name, NewNode, Query};

impl Call {
    /// The live inode that a request changes, or in which it creates a name. For the made-up `.snapshots`, a real
    /// directory is first created in its place.
    pub async fn ino_to_change(&self, number: INodeNo) -> Result<Ino, Errno> {
        if let Some(alias) = self.handles().alias(self.ino(number))
            && alias.is_snapshots_directory()
        {
            Box::pin(self.make_real(alias.ino)).await?;
        }
        self.live_ino(number).await
    }

    /// For an alias this fails with `EROFS`, unless the alias is a `.snapshots` that a real directory has replaced.
    pub async fn live_ino(&self, number: INodeNo) -> Result<Ino, Errno> {
        let Some(alias) = self.handles().alias(self.ino(number)) else { return Ok(self.ino(number)) };
        let real = Box::pin(self.real_directory(alias)).await?.ok_or(Errno::EROFS)?;
        // The kernel takes the alias and the real directory for two directories. If this request changes a name, the
        // kernel updates only the cached names of the alias.
        self.wait_until_no_name_is_cached(real).await;
        Ok(real)
    }

    /// The real directory that has taken the place of this `.snapshots`, for programs that still have the alias open.
    ///
    /// The kernel has checked only the permissions of the alias. So only root and the real directory's owner get the
    /// directory. All other callers get `ESTALE`, which makes the kernel look the name up again.
    pub async fn real_directory(&self, alias: Alias) -> Result<Option<Ino>, Errno> {
        if !alias.is_snapshots_directory() {
            return Ok(None);
        }
        let name = Name::new(SNAPSHOTS).or(Err(Errno::EINVAL))?;
        let real: Attributes = match self.query_proxy(Query::Lookup { parent: alias.ino, name }).await {
            Err(Errno::ENOENT) => return Ok(None),
            answer => typed(answer?)?,
        };
        let is_own = real.kind == FileKind::Directory && [0, real.uid].contains(&self.credentials.uid);
        if !is_own {
            return Err(Errno::ESTALE);
        }
        self.check_access(&real, WRITE | EXECUTE).await.map_err(|_| Errno::ESTALE)?;
        Ok(Some(real.ino))
    }

    /// As far as possible, the directory gets the mode and the owner that the alias has shown, because a program that
    /// has seen the wanted values there will not set them again.
    async fn make_real(&self, parent: Ino) -> Result<(), Errno> {
        let parent_attributes = self.cluster_attributes(parent).await?;
        let name = Name::new(SNAPSHOTS).or(Err(Errno::EINVAL))?;
        self.check_access(&parent_attributes, WRITE | EXECUTE).await?;

        let Attributes { mode, uid, gid, .. } = self.as_snapshots_directory(parent_attributes);
        // With `snapshots=all`, `mode` may let everybody write. The umask removes that bit, unless the parent has a
        // default ACL.
        let make = Command::Make { parent, name, node: NewNode::Directory, mode, umask: 0o002 };
        let real: Attributes = match self.submit(make).await {
            // An earlier request through the same alias may have created it.
            Err(Errno::EEXIST) => return Ok(()),
            made => typed(made?)?,
        };
        // The new directory belongs to the caller, and only root may give it away.
        if self.credentials.uid == 0 {
            let changes = AttributeChanges { uid: Some(uid), gid: Some(gid), ..AttributeChanges::default() };
            self.submit(Command::SetAttributes { ino: real.ino, changes }).await?;
        }

        let path: Bytes = self.query_proxy(Query::Path { ino: real.ino }).await.and_then(typed).unwrap_or_default();
        tracing::warn!(
            "process {} has changed {}, which is now a real directory and hides the snapshots there on all machines; \
             remove it to see them again. To open snapshots to other users, mount with snapshots=all",
            self.tid,
            path.escape_ascii()
        );
        Ok(())
    }
}
