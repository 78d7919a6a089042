//! The directory of the cluster's CA on this machine.
//!
//! Besides the CA's own key, the directory has a copy of each certificate that was issued for an invitation, as
//! `invited/NAME/ID.pem`. So a certificate can be revoked by its name. The private key that belongs to such a
//! certificate is never kept.

use super::invitation::NAME;
use crate::error::{Context, ExitResult};
use keelfs_base::durable;
use keelfs_net::keys::{self, Ledger};
use keelfs_net::{Limit, Role};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const INVITED: &str = "invited";
const STAGING_NAME: &str = ".keelfs-draft";

/// The directory of a CA. It need not exist.
pub struct Authority<'a>(pub &'a Path);

impl Authority<'_> {
    pub fn directory(&self) -> &Path {
        self.0
    }

    pub fn exists(&self) -> bool {
        self.directory().join("ca-key.pem").exists()
    }

    /// The first of `key-1`, `key-2`, … that neither this directory nor the `ledger` has.
    pub(crate) fn unused_name(&self, ledger: &Ledger) -> String {
        let is_unused = |name: &String| {
            let is_recorded = self.directory().join(INVITED).join(name).exists();
            !is_recorded && ledger.invited().all(|key| key.invitation.name != *name)
        };
        (1..u32::MAX).map(|number| format!("key-{number}")).find(is_unused).unwrap_or_default()
    }

    /// Issues a certificate into the empty directory `to`. Returns the path of the copy that the CA keeps.
    pub fn issue(&self, name: &str, role: Role, limit: Option<&Limit>, to: &Path) -> ExitResult<PathBuf> {
        match limit {
            Some(limit) => keys::issue_scoped(self.directory(), to, limit)?,
            None => keys::issue(self.directory(), to, role)?,
        }
        let certificate = record(self.directory(), name, to)?;
        durable::replace(&to.join(NAME), name.as_bytes(), 0o600)
            .context(|| format!("cannot write to {}", to.display()))?;
        Ok(certificate)
    }

    /// The name and the path of each recorded certificate. A name has several if it was invited again.
    pub fn invited(&self) -> ExitResult<Vec<(String, PathBuf)>> {
        let mut all = Vec::new();
        for directory in entries(&self.directory().join(INVITED))? {
            let name = directory.file_name().unwrap_or_default().to_string_lossy();
            let files = entries(&directory)?
                .into_iter()
                .filter(|file| file.extension().is_some_and(|extension| extension == "pem"));
            all.extend(files.map(|file| (name.to_string(), file)));
        }
        all.sort();
        Ok(all)
    }
}

/// A missing directory counts as empty.
pub fn entries(directory: &Path) -> ExitResult<Vec<PathBuf>> {
    match fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        paths => paths.context(|| format!("cannot read {}", directory.display())),
    }
}

/// A private directory that is filled beside its target path, and then renamed. So it appears there complete, or not at
/// all. If it is dropped before that, it is deleted.
pub struct StagingDirectory {
    directory: TempDir,
    target: PathBuf,
}

impl StagingDirectory {
    /// A process that is killed leaves its staging directory behind, perhaps with a private key in it. The directory
    /// always has the same name, so that the next call finds and deletes it.
    ///
    /// This call would also delete a staging directory that another process is still filling. The caller must exclude
    /// that, for example by a lock.
    pub fn of(target: &Path) -> ExitResult<StagingDirectory> {
        let parent = target.parent().unwrap_or(target);
        // If a leftover directory stays, the creation below fails.
        let _ = fs::remove_dir_all(parent.join(STAGING_NAME));
        let mut builder = tempfile::Builder::new();
        builder.prefix(STAGING_NAME).rand_bytes(0).permissions(Permissions::from_mode(0o700));
        let directory = fs::create_dir_all(parent).and_then(|()| builder.tempdir_in(parent));
        Ok(StagingDirectory {
            directory: directory.context(|| format!("cannot write to {}", parent.display()))?,
            target: target.into(),
        })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Swaps this directory with the existing target in one step. The former target then has the staging name, and so
    /// is deleted when `self` is dropped.
    pub fn exchange(self) -> ExitResult {
        let what = || format!("cannot replace {}", self.target.display());
        renameat_with(CWD, self.path(), CWD, &self.target, RenameFlags::EXCHANGE).context(what)?;
        durable::sync_name(&self.target).context(what)
    }

    /// The target must be missing or empty.
    pub fn install(self) -> ExitResult {
        let renamed = fs::rename(self.path(), &self.target).and_then(|()| durable::sync_name(&self.target));
        renamed.context(|| format!("cannot create {}", self.target.display()))
    }
}

/// Copies the certificate in `keys` to the CA's directory, and returns the copy's path.
pub fn record(authority: &Path, name: &str, keys: &Path) -> ExitResult<PathBuf> {
    write_record(authority, name, keys).context(|| format!("cannot record the certificate in {}", authority.display()))
}

fn write_record(authority: &Path, name: &str, keys: &Path) -> io::Result<PathBuf> {
    let invited = authority.join(INVITED);
    let directory = invited.join(name);
    let file = directory.join(format!("{}.pem", uuid::Uuid::new_v4()));
    fs::create_dir_all(&directory)?;
    durable::replace(&file, &fs::read(keys.join("cert.pem"))?, 0o600)?;
    // Both directories above the file may have just been created.
    durable::sync_name(&directory)?;
    durable::sync_name(&invited)?;
    Ok(file)
}
