//! Looks at the target before anything is changed, and decides where the hidden directory goes.

use crate::expiry::FolderAbove;
use crate::restore::upload::SavedAttributes;
use crate::restore::users::Tolerated;
use crate::{Client, Error, ErrorKind, TreePath};
use keelfs_fs::*;
use keelfs_proxy::{Failure, ask};
use std::collections::HashSet;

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
    pub tolerated: Tolerated,
    /// Whether a folder for temporary files gives its expiry to the restored files that have none. Not so at the path
    /// at which they were saved, where they were permanent.
    pub inherits_expiry: bool,
    pub(super) folder_above: FolderAbove,
    /// Set if the restored tree is a partial copy of this directory in a snapshot.
    pub(in crate::restore) partial_copy_of: Option<Ino>,
    /// The live inodes that the partial copy leaves as they are.
    pub(in crate::restore) kept: HashSet<Ino>,
}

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

#[derive(Clone, Copy)]
pub(super) enum TargetQuota {
    Kept,
    /// The target gets the quota of the saved directory.
    Replaced,
}

impl Plan {
    /// The target must be a directory, or a free name in a directory.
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

        plan.folder_above = client.folder_above(path).await.map_err(failed)?;

        // The room in the quotas only lets an upload fail early. The publishing command checks the quotas in any case.
        if let Some(ino) = plan.lowest_lasting_quota(client).await.map_err(failed)? {
            plan.space = client.ask(ask::space(ino)).await.ok();
        }
        Ok(plan)
    }

    /// Whether a saved folder deadline removes a restored name even if no folder is restored above that name.
    pub(in crate::restore) fn keeps_folder_deadlines(&self) -> bool {
        self.folder_above.may_exist && !self.inherits_expiry
    }

    async fn for_exchange(
        client: &Client,
        path: &TreePath,
        target: Attributes,
        is_backup: bool,
    ) -> Result<Plan, Failure> {
        // A client with a scoped certificate sees its directory as the root, whose quota it may not change.
        let is_top_of_scope = || client.proxy.nodes().is_scoped() && target.ino == Ino::ROOT;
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
            inherits_expiry: false,
            folder_above: FolderAbove::default(),
            partial_copy_of: None,
            kept: HashSet::new(),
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
            inherits_expiry: false,
            folder_above: FolderAbove::default(),
            partial_copy_of: None,
            kept: HashSet::new(),
        })
    }

    /// The lowest directory above the restored files whose quota the restore does not replace. `None`: the target is
    /// the root, and gets a new quota.
    async fn lowest_lasting_quota(&self, client: &Client) -> Result<Option<Ino>, Failure> {
        match self.placement {
            Placement::Rename(_) | Placement::Exchange { quota: TargetQuota::Kept, .. } => Ok(Some(self.parent.ino)),
            Placement::Exchange { quota: TargetQuota::Replaced, .. } => match self.path.split() {
                Some((above_target, _)) => Ok(Some(client.resolve(&above_target).await?.ino)),
                None => Ok(None),
            },
        }
    }

    /// Selects the files that the restore replaces or deletes. `is_former_path`: the target is the path at which the
    /// tree was saved.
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
