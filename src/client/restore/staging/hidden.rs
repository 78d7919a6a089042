//! Creates the hidden directory of a restore, and begins the upload into it.

use super::plan::{Placement, Plan};
use crate::restore::steps::{StepSender, default_ttl};
use crate::restore::upload::{ExpiryRules, Headroom, SavedAttributes, Upload};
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
    pub(super) existing: Existing,
    pub(super) steps: StepSender,
    pub(super) hidden: DirectoryEntry,
    pub(super) hidden_path: TreePath,
    /// See [`Observer::warn`](super::Observer::warn).
    pub(super) warn: fn(&str),
}

impl Staging {
    pub async fn create(client: &Client, plan: Plan, existing: Existing, warn: fn(&str)) -> Result<Staging, Error> {
        let failed = |failure: Failure| Error::call("restore", &plan.path, &failure);
        let name = format!("{}{}", RestoreStep::HIDDEN, uuid::Uuid::new_v4().simple());
        let name = Name::new(name.as_bytes()).map_err(|why| Error::other(why.to_string()))?;
        let location = Location { parent: plan.parent.ino, name: name.clone() };

        let steps = StepSender { client: client.as_root() };
        let made = make_hidden(&steps, &location).await;

        let hidden = DirectoryEntry { name, cookie: 0, attributes: made.map_err(failed)? };
        let disinherited = steps.disinherit(&hidden.attributes).await.map_err(failed);
        let hidden_path = plan.parent_path.join(hidden.name.as_bytes());
        let staging = Staging { plan, existing, steps, hidden, hidden_path, warn };
        match disinherited {
            Ok(()) => Ok(staging),
            Err(error) => Err(staging.discard_tree(error, std::future::pending()).await),
        }
    }

    /// With `checks_limits`, the upload fails as soon as it exceeds a limit of the target, such as a quota. Pass
    /// `false` if an increment follows, because that may delete the excess.
    pub fn upload(&self, checks_limits: bool) -> Upload {
        let headroom = checks_limits.then(|| self.headroom());
        let attributes = self.default_attributes();
        let kept_default_ttl = if self.plan.is_backup { Vec::new() } else { default_ttl(&attributes.xattrs) };
        let expiry_rules = ExpiryRules {
            inherits: self.plan.inherits_expiry,
            seconds_of_folder: self.plan.folder_above.seconds,
            keeps_folder_deadlines: self.plan.keeps_folder_deadlines(),
            kept_default_ttl,
        };
        Upload::new(self.steps.clone(), self.ino(), attributes, headroom, expiry_rules)
    }

    /// The inode of the hidden directory.
    pub(super) fn ino(&self) -> Ino {
        self.hidden.attributes.ino
    }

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

    /// The publishing command accepts a restored tree that fits into the quotas, or is no larger than the old content
    /// that it replaces.
    fn headroom(&self) -> Headroom {
        let Plan { old_names, placement, space, .. } = &self.plan;
        let room_in = |allowance: Option<Allowance>| match allowance {
            Some(Allowance { available, .. }) if old_names.is_empty() => available,
            // The target's old content will be deleted, which may free the whole quota.
            Some(Allowance { limit, available: 1.. }) => limit,
            // There is no quota, or it is full. The old content may exceed a full quota by any amount.
            _ => u64::MAX,
        };

        // An exchange moves the old and the new names of the target in one log entry, so their total size is limited.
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
