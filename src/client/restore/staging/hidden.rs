//! Creates the hidden directory of a restore, and begins the upload into it.
//!
//! Programs must never see a half-restored tree. So the tree is [uploaded into a hidden directory](super), and one
//! command then *publishes* it at the *target*, the path that is restored. For example, the target is `/app`:
//!
//! * If `/app` does not exist, the hidden directory is created in `/`, and later *renamed* to `/app`.
//! * If `/app` exists, the hidden directory is created inside it, and the two later *exchange* their entries.
//!
//! This file also computes how much the target can take, so that the upload of a tree that is too large fails early.

use super::plan::{Placement, Plan};
use crate::restore::steps::StepSender;
use crate::restore::upload::{Headroom, SavedAttributes, Upload};
use crate::{Client, Error, Existing, TreePath};
use bytes::Bytes;
use keelfs_base::limits::{EXCHANGED_NAME_BYTES, RESTORED_BYTES_MAX};
use keelfs_fs::*;
use keelfs_proxy::Failure;

/// Only root may read the tree before it is complete.
const HIDDEN_MODE: u32 = 0o700;

/// A restore whose hidden directory exists.
pub struct Staging {
    pub(super) plan: Plan,
    /// Whether the present content of the target is replaced, is kept (`--missing`), or is not allowed to exist.
    pub(super) existing: Existing,
    pub(super) steps: StepSender,
    pub(super) hidden: DirectoryEntry,
    pub(super) hidden_path: TreePath,
    /// See [`Observer::warn`](super::Observer::warn).
    pub(super) warn: fn(&str),
}

impl Staging {
    /// Create the hidden directory.
    pub async fn create(client: &Client, plan: Plan, existing: Existing, warn: fn(&str)) -> Result<Staging, Error> {
        let failed = |failure: Failure| Error::call("restore", &plan.path, &failure);
        let name = format!("{}{}", RestoreStep::HIDDEN, uuid::Uuid::new_v4().simple());
        let name = Name::new(name.as_bytes()).map_err(|why| Error::other(why.to_string()))?;
        let location = Location { parent: plan.parent.ino, name: name.clone() };

        let steps = StepSender { client: client.as_root() };
        let made = make_hidden(&steps, &location).await;

        // The cleanup removes the hidden directory by this entry. `cookie` is a position in a listing, and is not
        // needed for that.
        let hidden = DirectoryEntry { name, cookie: 0, attributes: made.map_err(failed)? };
        // The restored tree must not inherit an expiry or access lists from the directory around the hidden one.
        steps.disinherit(&hidden.attributes).await.map_err(failed)?;
        let hidden_path = plan.parent_path.join(hidden.name.as_bytes());
        Ok(Staging { plan, existing, steps, hidden, hidden_path, warn })
    }

    /// Begin to fill the hidden directory. With `checks_limits`, the upload fails as soon as it exceeds a limit of the
    /// target, such as a quota. Pass `false` if an incremental backup follows, because that may delete the excess.
    pub fn upload(&self, checks_limits: bool) -> Upload {
        let headroom = checks_limits.then(|| self.headroom());
        Upload::new(self.steps.clone(), self.ino(), self.default_attributes(), headroom)
    }

    /// The inode of the hidden directory.
    pub(super) fn ino(&self) -> Ino {
        self.hidden.attributes.ino
    }

    /// Whether only missing names are restored.
    pub(super) fn only_adds(&self) -> bool {
        self.existing == Existing::Keep
    }

    /// The attributes that the target has after the restore, unless an archive has others.
    fn default_attributes(&self) -> SavedAttributes {
        match &self.plan.placement {
            Placement::Rename(_) => SavedAttributes::of_new_directory(),
            Placement::Exchange { old, .. } => old.clone(),
        }
    }

    /// How much the upload may create. With more, the publishing command would certainly be refused. That command
    /// accepts a restored tree that fits into the quotas, or is no larger than the old content that it replaces.
    fn headroom(&self) -> Headroom {
        let Plan { old_names, placement, space, .. } = &self.plan;
        let room_in = |allowance: Option<Allowance>| match allowance {
            // The target has no old content, so the restore frees nothing.
            Some(Allowance { available, .. }) if old_names.is_empty() => available,
            // The quota is not full. The target's old content will be deleted, which may free the whole quota.
            Some(Allowance { limit, available: 1.. }) => limit,
            // Either there is no quota, or the quota is full. The old content may exceed a full quota by any amount,
            // and a restored tree of the same size would be accepted. So no bound is known.
            _ => u64::MAX,
        };

        // An exchange moves the old and the new names of the target in one log entry, so their total size is limited.
        // A rename moves only the name of the hidden directory.
        let is_rename = matches!(placement, Placement::Rename(_));
        let old_name_bytes: usize = old_names.iter().map(|name| name.as_bytes().len() + EXCHANGED_NAME_BYTES).sum();
        Headroom {
            name_bytes: if is_rename { usize::MAX } else { RESTORED_BYTES_MAX.saturating_sub(old_name_bytes) },
            files: room_in(space.and_then(|space| space.files)),
            bytes: room_in(space.and_then(|space| space.bytes)),
        }
    }
}

async fn make_hidden(steps: &StepSender, location: &Location) -> Result<Attributes, Failure> {
    let changes = AttributeChanges { mode: Some(HIDDEN_MODE), ..AttributeChanges::default() };
    steps.make(location.clone(), NewNode::Directory, changes, Bytes::new()).await
}
