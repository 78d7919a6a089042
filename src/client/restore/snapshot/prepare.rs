//! Prepares a restore from a snapshot: makes all checks and lists the names to restore, but changes nothing.

use super::checks::{check_directory, check_file, check_journals, check_parent_exists};
use super::prepared::{Forecast, Restore};
use crate::restore::effects::list;
use crate::restore::journals::{JournalAge, Journals};
use crate::restore::missing::{Destination, Missing, Target};
use crate::restore::staging::Plan;
use crate::{Client, Error, Existing, OptionNames, Result, Snapshot, TreePath};
use keelfs_fs::*;
use keelfs_proxy::Failure;

impl Snapshot {
    #[doc(hidden)]
    pub async fn prepare_restore(
        &self,
        from: &TreePath,
        to: &TreePath,
        existing: Existing,
        no_expiry: bool,
        options: &OptionNames,
    ) -> Result<Restore> {
        let failed = |error: Error| error.during("restore", to);
        let live = self.client_of_live_tree();
        let origin = format!("{from} of the snapshot '{}'", self.name());
        let unreadable = |failure| Error::call("restore", &origin, &failure);
        let source = self.client.resolve(from).await.map_err(unreadable)?;
        check_parent_exists(&live, to).await.map_err(failed)?;
        let found = live.find(to).await.map_err(|failure| failed(failure.into()))?;
        let destination =
            if from == to { Destination::FormerPath { snapshot: self.entry.index } } else { Destination::OtherPath };
        let plan = plan_for_directory(&live, source, found, to, existing).await?;

        // `Keep` needs no checks: it replaces nothing, and leaves out the names that would damage a database.
        if existing != Existing::Keep {
            match &plan {
                Some(plan) => check_directory(plan, from, to, existing, options).map_err(failed)?,
                None => check_file(&live, source, found, from, to, existing, options).await.map_err(failed)?,
            }
            check_journals(&live, source, to, destination.conflicting_journals(), options).await.map_err(failed)?;
        }

        let journal = self.journal_beside(from, source.kind).await.map_err(unreadable)?;
        let names = list(&live, Some(source)).await.map_err(unreadable)?;
        let missing = match existing {
            Existing::Keep => {
                let target = Target { client: &live, path: to, found, destination, no_expiry };
                Some(Missing::of(&names, target).await.map_err(failed)?)
            }
            Existing::Refuse | Existing::Replace => None,
        };
        let replaced =
            list(&live, found.filter(|_| missing.is_none())).await.map_err(|failure| failed(failure.into()))?;
        let deleted_files_filter = deleted_files_filter(plan.as_ref(), source, found, destination);
        // The directory may have been renamed since the snapshot.
        let is_same_directory = from == to || found.is_some_and(|found| found.ino == source.ino.live());
        let is_rollback = plan.is_some() && existing == Existing::Replace && is_same_directory;
        let mut restore = Restore {
            live,
            origin,
            to: to.clone(),
            source,
            rollback_to: is_rollback.then(|| self.entry.clone()),
            found,
            existing,
            no_expiry,
            no_expiry_option: options.no_expiry,
            inherits_expiry: !is_same_directory && !no_expiry,
            names,
            replaced,
            plan,
            forecast: Forecast::default(),
            missing,
            journal,
            deleted_files_filter,
        };
        restore.forecast = restore.make_forecast().await?;
        Ok(restore)
    }

    fn client_of_live_tree(&self) -> Client {
        let mut live = self.client.as_root();
        live.root = Ino::ROOT;
        live
    }

    async fn journal_beside(&self, source: &TreePath, kind: FileKind) -> Result<Option<TreePath>, Failure> {
        match kind {
            FileKind::File => Journals::new(&self.client).journal_of(source, JournalAge::Any).await,
            _ => Ok(None),
        }
    }
}

/// The plan, if a directory is to be built.
async fn plan_for_directory(
    live: &Client,
    source: Attributes,
    found: Option<Attributes>,
    to: &TreePath,
    existing: Existing,
) -> Result<Option<Plan>> {
    // If only missing names are restored, a file at the target stays, and no names can be added below it.
    let keeps_file = existing == Existing::Keep && found.is_some_and(|found| found.kind != FileKind::Directory);
    if source.kind != FileKind::Directory || keeps_file {
        return Ok(None);
    }
    // Like a backup, a snapshot records the quota and the expiry of the source, so the target gets both.
    let is_like_backup = true;
    Plan::new(live, to, is_like_backup).await.map(Some)
}

fn deleted_files_filter(
    plan: Option<&Plan>,
    source: Attributes,
    found: Option<Attributes>,
    destination: Destination,
) -> DeletedFilesFilter {
    let mut filter = plan.map(|plan| plan.deleted_files_filter(destination.is_former_path())).unwrap_or_default();
    if let Some(found) = found {
        filter.within.push(found.ino);
    }
    // The source's original in the live tree may have been deleted before the restore, and still be open.
    if destination.is_former_path() {
        filter.within.push(source.ino.live());
    }
    filter
}
