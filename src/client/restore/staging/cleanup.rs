//! Cleans up after a restore. The hidden directory has the replaced entries after an exchange or a merge, and the
//! unfinished tree after a failure.
//!
//! Once the tree is published, the restore has succeeded, so a failure of the cleanup causes at most a warning.

use super::hidden::Staging;
use super::plan::{Placement, TargetQuota};
use crate::restore::steps;
use crate::restore::upload::Top;
use crate::{Error, Existing, remove_entry};
use keelfs_fs::*;
use keelfs_proxy::{Failure, ask};
use std::time::Duration;

/// A warning announces a deletion of the unfinished tree that takes longer than this.
const SILENT_TIME: Duration = Duration::from_secs(1);

impl Staging {
    /// After the tree is published: delete what it has replaced, unless `interrupted` comes first. Then give the target
    /// the time and the expiry in `top`.
    pub(super) async fn finish_target(&self, top: &Top, interrupted: impl Future<Output = ()>) {
        // The folder's expiry takes the place of a saved "never".
        let saved_expiry = top.expiry.filter(|expiry| expiry.sets_deadline() || !self.plan.inherits_expiry);
        let Placement::Exchange { old, quota: target_quota } = &self.plan.placement else {
            // After a rename, the hidden directory is the target, and lacks only its expiry.
            return self.set_expiry(self.ino(), saved_expiry).await;
        };
        if self.only_adds() {
            // The target keeps all its attributes.
            return self.remove_old().await;
        }

        let old_quota = steps::quota(&old.xattrs).unwrap_or_default();
        self.finish_quota(old_quota, top.quota, *target_quota);
        tokio::select! {
            () = self.remove_old() => {}
            () = interrupted => (self.warn)(&format!("interrupted; delete what was replaced with {}", self.removal_command())),
        }
        self.set_parent_mtime(top.mtime).await;

        // The root cannot expire.
        let target = self.plan.parent.ino;
        if target != Ino::ROOT {
            // If a backup has no expiry for its directory, the target loses its own.
            let is_temporary = matches!(steps::expiry(&old.xattrs), Ok(Some(ExpiryChange::InsideAt { .. })));
            let loses_expiry = self.plan.is_backup && !(is_temporary && self.plan.inherits_expiry);
            self.set_expiry(target, saved_expiry.or(loses_expiry.then_some(ExpiryChange::Clear))).await;
        }
    }

    fn finish_quota(&self, old: Quota, saved: Quota, target_quota: TargetQuota) {
        // If the archive of another program has no quota, that says nothing about the saved directory.
        let is_saved_known = self.plan.is_backup || saved.is_limited();
        if old == saved || !is_saved_known {
            return;
        }
        let path = &self.plan.path;
        let text = |quota: Quota| if quota.is_limited() { syntax::quota_text(quota) } else { "none".into() };
        let old = text(old);
        let new = text(saved);
        (self.warn)(&match target_quota {
            TargetQuota::Replaced => format!("the quota of {path} was {old}, and is now that of the backup: {new}"),
            TargetQuota::Kept => format!("the quota of {path} stays {old}; the restored directory had {new}"),
        })
    }

    async fn set_expiry(&self, ino: Ino, expiry: Option<ExpiryChange>) {
        let Some(expiry) = expiry else { return };
        if let Err(failure) = self.steps.submit(Command::SetExpiry { ino, expiry }).await {
            (self.warn)(&format!("cannot restore the expiry of {}: {failure}", self.plan.path));
        }
    }

    async fn remove_old(&self) {
        let Staging { hidden, hidden_path, steps, .. } = self;
        let parent = self.plan.parent.ino;
        let removed = if self.existing == Existing::Refuse {
            // This restore has found the target empty, and may delete no files. But others may have created files there
            // since, which are now in the hidden directory.
            let command = Command::RemoveDirectory { parent, name: hidden.name.clone(), expected: Some(self.ino()) };
            steps.submit(command).await
        } else {
            remove_entry(&steps.client, parent, hidden).await
        };
        match removed {
            Ok(()) => {}
            Err(Failure::Refused(Refusal::NotEmpty)) => (self.warn)(&format!(
                "{} was empty at the start: what others have created there since is now in {hidden_path}",
                self.plan.path
            )),
            Err(failure) => (self.warn)(&format!(
                "cannot delete what was replaced: {failure}; delete it with {}",
                self.removal_command()
            )),
        }
    }

    /// Removing the hidden directory has changed the modification time of its parent.
    async fn set_parent_mtime(&self, mtime: Option<TimeChange>) {
        let changes = AttributeChanges { mtime, ..AttributeChanges::default() };
        let _ = self.steps.set_attributes(self.plan.parent.ino, changes).await;
    }

    /// The hidden directory stays in this case.
    pub(super) fn with_advice_for_unknown_outcome(&self, error: Error) -> Error {
        let path = &self.plan.path;
        let hidden_path = &self.hidden_path;
        let advice = match self.existing {
            Existing::Replace => "Repeating this restore is safe",
            // --replace would delete files that this restore was told to keep.
            Existing::Refuse | Existing::Keep => "If files are still missing, repeat this restore",
        };
        error.and(&format!(
            "{path} has either the old or the restored files, and {hidden_path} may have the others. {advice}. When \
             {path} is complete, delete any remainder with {}",
            self.removal_command()
        ))
    }

    /// Delete the tree that was not published, unless `interrupted` comes first. Returns `error` with remarks for the
    /// user.
    pub(super) async fn discard_tree(&self, error: Error, interrupted: impl Future<Output = ()>) -> Error {
        let path = &self.plan.path;
        let warn_if_slow = async {
            tokio::time::sleep(SILENT_TIME).await;
            (self.warn)("deleting the unfinished copy; Ctrl-C leaves it");
            std::future::pending().await
        };
        let is_removed = tokio::select! {
            removed = self.remove_hidden() => removed.is_ok(),
            () = warn_if_slow => false,
            () = interrupted => false,
        };
        let error = error.and(&format!("{path} was not changed"));
        if is_removed {
            error
        } else {
            error.and(&format!("delete the unfinished copy with {}", self.removal_command()))
        }
    }

    pub(in crate::restore) async fn is_deleted(&self) -> bool {
        matches!(self.steps.client.find(&self.hidden_path).await, Ok(None))
    }

    fn removal_command(&self) -> String {
        format!("`keelfs rm --recursive {}`", bash_word(&self.hidden_path.as_bytes().escape_ascii().to_string()))
    }

    async fn remove_hidden(&self) -> Result<(), Failure> {
        let client = &self.steps.client;
        let parent = &self.plan.parent;
        let parent_now = client.ask(ask::attributes(parent.ino)).await?;
        remove_entry(client, parent.ino, &self.hidden).await?;

        // Put the parent's old time back, unless others have changed the parent too. A directory's version is the log
        // index of the last change of its names, and the creation gave both directories the same version.
        let is_parent_otherwise_unchanged = parent_now.version == self.hidden.attributes.version;
        if is_parent_otherwise_unchanged {
            self.set_parent_mtime(Some(TimeChange::To(parent.mtime))).await;
        }
        Ok(())
    }
}

/// Quote a path that has escapes as in `\xff`, for a command that the user will copy into bash.
pub fn bash_word(escaped: &str) -> String {
    let is_plain = escaped.chars().all(|sign| sign.is_ascii_alphanumeric() || "/.-_".contains(sign));
    if is_plain { escaped.into() } else { format!("$'{escaped}'") }
}
