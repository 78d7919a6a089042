//! Looks at the *target* of a restore, the path that the user has named, before anything is changed.
//!
//! Programs must never see a half-restored tree. So the tree is [built in a hidden directory](super), and one command
//! then *publishes* it at the target. The plan says where that directory goes. For example, if `/app` does not exist,
//! the hidden directory is created in `/`, and later renamed. If `/app` is a directory, the hidden directory is created
//! inside it, and the two later *exchange* their entries: all of them, or in a *merge* only those that differ.

use crate::restore::upload::SavedAttributes;
use crate::restore::users::Tolerated;
use crate::{Client, Error, ErrorKind, TreePath};
use keelfs_fs::*;
use keelfs_proxy::{Failure, ask};

/// What a restore has found at its target before changing anything, and how the restored tree will be put there.
#[derive(Clone)]
pub struct Plan {
    /// The path of the target.
    pub(super) path: TreePath,
    /// The names in the target now.
    pub old_names: Vec<Name>,
    pub(super) placement: Placement,
    /// The directory in which the hidden one is created: the target if that exists, and otherwise its parent.
    pub(super) parent: Attributes,
    pub(super) parent_path: TreePath,
    /// The room in the quotas that will apply to the restored tree. `None`: it is unknown, or no quota can apply.
    pub(super) space: Option<Space>,
    /// Whether the tree comes from a backup of keelfs or from a snapshot. These record the quota and the expiry of the
    /// saved directory, which replace those of the target. The archive of another program usually records neither.
    pub(super) is_backup: bool,
    /// Despite which users of the target the restore goes on. In a new plan, that is nobody.
    pub tolerated: Tolerated,
    /// Set if the restored tree is a partial copy of this directory in a snapshot.
    pub(in crate::restore) partial_copy_of: Option<Ino>,
}

/// How the tree becomes visible.
#[derive(Clone)]
pub(super) enum Placement {
    /// The target does not exist. The hidden directory gets this name.
    Rename(Name),
    /// The target is a directory, whose entries are exchanged or merged.
    Exchange {
        /// The attributes of the target before the restore.
        old: SavedAttributes,
        quota: TargetQuota,
    },
}

/// What becomes of the quota of a target that exists.
#[derive(Clone, Copy)]
pub(super) enum TargetQuota {
    Kept,
    /// The target gets the quota of the saved directory.
    Replaced,
}

impl Plan {
    /// Look at the target. It must be a directory, or a free name in a directory.
    pub async fn new(client: &Client, path: &TreePath, is_backup: bool) -> Result<Plan, Error> {
        let failed = |failure: Failure| Error::call("restore", path, &failure);
        let mut plan = match client.find(path).await.map_err(failed)? {
            Some(found) if found.kind != FileKind::Directory => {
                return Err(Error::other(format!(
                    "cannot restore {path}: it exists, and is not a directory; name another path"
                )));
            }
            Some(found) => Plan::for_exchange(client, path, found, is_backup).await.map_err(failed)?,
            None => Plan::for_rename(client, path, is_backup).await?,
        };

        // Knowing the room in the quotas lets an upload that is too large fail early. If the query fails, nothing is
        // lost, because the publishing command checks the quotas in any case.
        if let Some(ino) = plan.lowest_lasting_quota(client).await.map_err(failed)? {
            plan.space = client.ask(ask::space(ino)).await.ok();
        }
        Ok(plan)
    }

    async fn for_exchange(
        client: &Client,
        path: &TreePath,
        target: Attributes,
        is_backup: bool,
    ) -> Result<Plan, Failure> {
        // A client with a scoped certificate sees its directory as the root, whose quota it may not change.
        let is_top_of_scope = || client.proxy.nodes().is_scoped() && target.ino == Ino::ROOT;
        // The archive of another program usually records no quota.
        let quota = if !is_backup || is_top_of_scope() { TargetQuota::Kept } else { TargetQuota::Replaced };
        let old = read_attributes(client, &target).await?;
        let entries = client.entries(target.ino, usize::MAX).await?;
        Ok(Plan {
            path: path.clone(),
            old_names: entries.into_iter().map(|entry| entry.name).collect(),
            placement: Placement::Exchange { old, quota },
            parent: target,
            parent_path: path.clone(),
            space: None,
            is_backup,
            tolerated: Tolerated::Nobody,
            partial_copy_of: None,
        })
    }

    async fn for_rename(client: &Client, path: &TreePath, is_backup: bool) -> Result<Plan, Error> {
        let (parent_path, name) = path.parent_and_name().map_err(|error| error.during("restore", path))?;
        let found = client.find(&parent_path).await.map_err(|failure| Error::call("restore", path, &failure))?;
        let Some(parent) = found else {
            let why = format!("{parent_path} does not exist; restore or create that directory");
            return Err(Error::new(ErrorKind::NotFound, why).during("restore", path));
        };
        Ok(Plan {
            path: path.clone(),
            old_names: Vec::new(),
            placement: Placement::Rename(name),
            parent,
            parent_path,
            space: None,
            is_backup,
            tolerated: Tolerated::Nobody,
            partial_copy_of: None,
        })
    }

    /// The lowest directory above the restored files whose quota the restore does not replace. That quota and those
    /// above it will apply to the restored tree. `None`: the target is the root, and gets a new quota.
    async fn lowest_lasting_quota(&self, client: &Client) -> Result<Option<Ino>, Failure> {
        match self.placement {
            Placement::Rename(_) | Placement::Exchange { quota: TargetQuota::Kept, .. } => Ok(Some(self.parent.ino)),
            Placement::Exchange { quota: TargetQuota::Replaced, .. } => match self.path.split() {
                Some((above_target, _)) => Ok(Some(client.resolve(&above_target).await?.ino)),
                None => Ok(None),
            },
        }
    }

    /// After a restore, programs may still have replaced or deleted files open, and so not see the restored ones. The
    /// returned filter selects such files, so that the caller can ask which mounts still use them.
    ///
    /// `is_former_path`: the target is the path at which the tree was saved.
    pub fn deleted_files_filter(&self, is_former_path: bool) -> DeletedFilesFilter {
        match self.placement {
            // Here `parent` is the target itself.
            Placement::Exchange { .. } => DeletedFilesFilter { within: vec![self.parent.ino], directories_in: None },
            // The saved directory may have been deleted from its former path. The cluster forgets the name of a deleted
            // directory, so select all directories that were deleted in the target's parent.
            Placement::Rename(_) => {
                DeletedFilesFilter { within: Vec::new(), directories_in: is_former_path.then_some(self.parent.ino) }
            }
        }
    }
}

/// The mode, the owner and the extended attributes of a directory in the cluster.
pub(super) async fn read_attributes(client: &Client, found: &Attributes) -> Result<SavedAttributes, Failure> {
    let xattrs = client.ask(ask::details(found.ino)).await?.xattrs;
    let changes = AttributeChanges {
        mode: Some(found.mode),
        uid: Some(found.uid),
        gid: Some(found.gid),
        ..AttributeChanges::default()
    };
    Ok(SavedAttributes { changes, xattrs })
}
