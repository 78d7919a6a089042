//! `Snapshot::restore`, with which a program that uses the library restores files from a snapshot.
//!
//! That one call checks the restore, logs the warnings, and runs it. The command line takes the same steps, but shows
//! the warnings to its user, who can also interrupt the restore.

use crate::backup::restore::databases::Databases;
use crate::backup::restore::staging::Observer;
use crate::client::{Existing, OptionNames, RestoreOptions, Result, Snapshot, TreePath};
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
    /// [`RestoreOptions::missing`], the file is left out. Replacing the files of a running database is an error too,
    /// except with [`RestoreOptions::force`].
    pub async fn restore(&self, path: impl AsRef<Path>, options: RestoreOptions) -> Result<u64> {
        let from = parse_path(path.as_ref())?;
        let to = parse_path(options.to.as_deref().unwrap_or(path.as_ref()))?;
        let existing = Existing::of(options.replace, options.missing);
        // The futures of the steps are boxed, which keeps the future of this method small.
        let restore = Box::pin(self.prepare_restore(&from, &to, existing, &METHODS)).await?;
        if existing == Existing::Replace && !options.force {
            // Fail if a database runs in the live tree at `to`. The error names the option that skips this check.
            let databases = Box::pin(Databases::at(&restore.live, &to)).await?;
            databases.check(&to, "RestoreOptions::force")?;
        }
        for warning in restore.warnings(&METHODS) {
            Unattended::warn(&warning);
        }
        // The closure ignores the reports of progress.
        Box::pin(restore.run(options.force, &mut Unattended, |_| ())).await
    }
}

fn parse_path(path: &Path) -> Result<TreePath> {
    TreePath::new(path.as_os_str().as_bytes()).map_err(|error| error.during("restore", &path.display()))
}
