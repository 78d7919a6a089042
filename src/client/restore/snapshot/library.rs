//! `Snapshot::restore`, with which a program that uses the library restores files from a snapshot.
//!
//! That one call checks the restore, logs the warnings, and runs it. The command line takes the same steps, but shows
//! the warnings to its user, who can also interrupt the restore.

use crate::restore::databases::Databases;
use crate::restore::staging::Observer;
use crate::restore::users::{Tolerated, signs_of_use};
use crate::{Client, Error, Existing, OptionNames, RestoreOptions, Result, Snapshot, TreePath};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The names of the restore's options in errors and warnings, for a program that uses the library.
const METHODS: OptionNames =
    OptionNames { to: "RestoreOptions::to", missing: "RestoreOptions::missing", replace: "RestoreOptions::replace" };

/// A running restore gives its warnings to an [`Observer`], and asks it whether to stop. This observer has no user: it
/// logs the warnings, and never interrupts.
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
    /// there, or programs have files locked or open, except with [`RestoreOptions::force`]. Looking for open files
    /// takes two seconds.
    pub async fn restore(&self, path: impl AsRef<Path>, options: RestoreOptions) -> Result<u64> {
        let from = parse_path(path.as_ref())?;
        let to = parse_path(options.to.as_deref().unwrap_or(path.as_ref()))?;
        let existing = Existing::of(options.replace, options.missing);
        // The futures of the steps are boxed, which keeps the future of this method small.
        let restore = Box::pin(self.prepare_restore(&from, &to, existing, &METHODS)).await?;
        if !options.delete_expiring {
            Box::pin(restore.check_omitted("RestoreOptions::delete_expiring")).await?;
        }
        let tolerated = if options.force { Tolerated::Everybody } else { Tolerated::Nobody };
        if existing == Existing::Replace && tolerated == Tolerated::Nobody {
            Box::pin(check_unused(&restore.live, &to)).await?;
        }
        for warning in restore.warnings(&METHODS) {
            Unattended::warn(&warning);
        }
        // The closure ignores the reports of progress.
        Box::pin(restore.run(tolerated, &mut Unattended, |_| ())).await
    }
}

/// Fail at any sign that programs use the target.
async fn check_unused(live: &Client, target: &TreePath) -> Result {
    let force = "RestoreOptions::force";
    let databases = Databases::at(live, target).await?;
    databases.check(target, force)?;
    let with_open_files = true;
    let Some(signs) = signs_of_use(live, target, databases, with_open_files).await? else { return Ok(()) };
    let why = format!("{signs}, so nothing was changed. Stop the programs that use the target, or add {force}");
    Err(Error::other(why).during("restore", target))
}

fn parse_path(path: &Path) -> Result<TreePath> {
    TreePath::new(path.as_os_str().as_bytes()).map_err(|error| error.during("restore", &path.display()))
}
