//! `Snapshot::restore`, which takes the same steps as the command line, for a program that uses the library.

use super::prepared::Restore;
use crate::restore::databases::Databases;
use crate::restore::staging::Observer;
use crate::restore::users::{Tolerated, signs_of_use};
use crate::{Error, Existing, OptionNames, RestoreOptions, Result, Snapshot, TreePath};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const METHODS: OptionNames = OptionNames {
    to: "RestoreOptions::to",
    missing: "RestoreOptions::missing",
    replace: "RestoreOptions::replace",
    no_expiry: "RestoreOptions::no_expiry",
};

struct Unattended;

impl Observer for Unattended {
    async fn interrupted(&mut self) {
        std::future::pending().await
    }

    fn warn(text: &str) {
        tracing::warn!("{text}");
    }
}

impl Snapshot {
    /// Put a file or a directory of this snapshot into the live tree, and return the number of its names. It appears in
    /// one step, and no data is copied. If the future is dropped, a hidden name that begins with `.keelfs-` may be
    /// left.
    ///
    /// A database such as `app.db` and its *journal*, such as `app.db-wal`, must be from the same moment. So an old
    /// journal is never put beside its database, nor an old database beside a newer journal. That is an error, or with
    /// [`RestoreOptions::missing`], the file is left out. Replacing files is an error too if a database seems to run
    /// there, or programs have files locked or open that would change or disappear, except with
    /// [`RestoreOptions::force`]. Looking for open files takes two seconds.
    pub async fn restore(&self, path: impl AsRef<Path>, options: RestoreOptions) -> Result<u64> {
        let from = parse_path(path.as_ref())?;
        let to = parse_path(options.to.as_deref().unwrap_or(path.as_ref()))?;
        let existing = Existing::of(options.replace, options.missing);
        // Boxing the steps keeps the future of this method small.
        let restore = Box::pin(self.prepare_restore(&from, &to, existing, options.no_expiry, &METHODS)).await?;
        if !options.delete_expiring {
            Box::pin(restore.check_expiring("RestoreOptions::delete_expiring")).await?;
        }
        let tolerated = if options.force { Tolerated::Everybody } else { Tolerated::Nobody };
        if existing == Existing::Replace && tolerated == Tolerated::Nobody {
            Box::pin(check_unused(&restore)).await?;
        }
        for warning in restore.warnings(&METHODS) {
            Unattended::warn(&warning);
        }
        Box::pin(restore.run(tolerated, &mut Unattended, |_| ())).await
    }
}

async fn check_unused(restore: &Restore) -> Result {
    let Restore { live, to: target, .. } = restore;
    let force = "RestoreOptions::force";
    let databases = Databases::at(live, target).await?;
    databases.check(target, force)?;
    let with_open_files = true;
    let Some(signs) = signs_of_use(live, target, restore.kept(), databases, with_open_files).await? else {
        return Ok(());
    };
    let why = format!("{signs}, so nothing was changed. Stop the programs that use the target, or add {force}");
    Err(Error::other(why).during("restore", target))
}

fn parse_path(path: &Path) -> Result<TreePath> {
    TreePath::new(path.as_os_str().as_bytes()).map_err(|error| error.during("restore", &path.display()))
}
