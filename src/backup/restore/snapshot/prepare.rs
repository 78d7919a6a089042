//! Prepares the restore of a *source*, a file or directory in a snapshot, to a *target*, a path in the live tree. This
//! makes all checks and lists the names to restore, but changes nothing.
//!
//! The user chooses what happens if the target exists ([`Existing`]): the restore fails, replaces the target, or keeps
//! the target and adds only the missing names. A directory is built under a hidden name, and then made visible in one
//! step. Its [`Plan`] says where the hidden directory goes, and which names the target has now.

use super::checks::{check_directory, check_file, check_journals, check_parent_exists};
use super::prepared::Restore;
use crate::backup::restore::effects::list;
use crate::backup::restore::journals::Journals;
use crate::backup::restore::missing::{Missing, Target};
use crate::backup::restore::staging::Plan;
use crate::client::{Error, Existing, OptionNames, Result, Snapshot, TreePath};
use crate::fs::*;

impl Snapshot {
    /// Check whether the path `from` of this snapshot can be restored to `to`, and list its names.
    /// `options` has only the names of the caller's options, for the advice in errors.
    pub(crate) async fn prepare_restore(
        &self,
        from: &TreePath,
        to: &TreePath,
        existing: Existing,
        options: &OptionNames,
    ) -> Result<Restore> {
        let failed = |error: Error| error.during("restore", to);
        // The snapshot's client resolves paths from the top of the snapshot. The copy `live` resolves them in the live
        // tree. It acts as the user root, so that it may set any owner.
        let mut live = self.client.as_root();
        live.root = Ino::ROOT;
        let origin = format!("{from} of the snapshot '{}'", self.name());
        let unreadable = |failure| Error::call("restore", &origin, &failure);
        let source = self.client.resolve(from).await.map_err(unreadable)?;
        check_parent_exists(&live, to).await.map_err(failed)?;
        let found = live.find(to).await.map_err(|failure| failed(failure.into()))?;

        // If the source returns to its former path, the live files there descend from those in the snapshot, and the
        // snapshot's index tells which of them have changed since. At another path, the live files are unrelated.
        let is_return = from == to;
        let since = is_return.then_some(self.entry.index);

        // If only missing names are restored, whatever is at the target stays. If that is no directory, no names can be
        // added below it, so even a source that is a directory needs no plan.
        let keeps_file = existing == Existing::Keep && found.is_some_and(|found| found.kind != FileKind::Directory);
        let mut plan = None;
        if source.kind == FileKind::Directory && !keeps_file {
            // Like a backup, a snapshot records the quota and the expiry of the source, so the target gets both.
            let is_like_backup = true;
            plan = Some(Plan::new(&live, to, is_like_backup).await?);
        }

        // A restore of the missing names needs none of these checks. It replaces nothing, and it leaves out the names
        // that would damage a database, instead of failing.
        if existing != Existing::Keep {
            match &plan {
                Some(plan) => check_directory(plan, from, to, existing, options).map_err(failed)?,
                None => check_file(&live, source, found, from, to, existing, options).await.map_err(failed)?,
            }
            check_journals(&live, source, to, since, options).await.map_err(failed)?;
        }

        // A database file may have a journal in the snapshot, such as `app.db-wal` beside `app.db`. The journal is not
        // restored with the file, so the user must be warned.
        let mut journal = None;
        if source.kind == FileKind::File {
            let of_any_age = LogIndex(0);
            journal = Journals::new(&self.client).journal_of(from, of_any_age).await.map_err(unreadable)?;
        }
        // This lists the snapshot: `live` can read it too, because the snapshot's inodes have numbers of their own.
        let names = list(&live, Some(source)).await.map_err(unreadable)?;
        let mut missing = None;
        if existing == Existing::Keep {
            let target = Target { client: &live, path: to, found, since };
            missing = Some(Missing::of(&names, target).await.map_err(failed)?);
        }

        // A program that has a replaced or deleted file open does not see the restored one. To warn the user, the
        // caller asks which mounts still use the files that this filter selects: what is at the target now, and the
        // inode that the source had in the live tree. `within` selects an inode with all that is or was below it.
        let mut deleted_files_filter =
            plan.as_ref().map(|plan| plan.deleted_files_filter(is_return)).unwrap_or_default();
        if let Some(found) = found {
            deleted_files_filter.within.push(found.ino);
        }
        if is_return {
            deleted_files_filter.within.push(source.ino.live());
        }
        Ok(Restore {
            live,
            origin,
            to: to.clone(),
            source,
            found,
            existing,
            names,
            plan,
            missing,
            journal,
            deleted_files_filter,
        })
    }
}
