//! The authority's record of invited keys: `invited/NAME/ID.pem`. It keeps their certificates, and never a private key.

use super::invitation::NAME;
use crate::durable;
use crate::machine::error::{Context, ExitResult};
use crate::net::keys::{self, Ledger};
use crate::net::{Limit, Role};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The directory of an authority that has the certificates of the keys, as `NAME/ID.pem`.
const INVITED: &str = "invited";
const DRAFT: &str = ".keelfs-draft";

pub struct Authority<'a>(pub &'a Path);

impl Authority<'_> {
    pub fn exists(&self) -> bool {
        self.0.join("ca-key.pem").exists()
    }

    /// The first of `key-1`, `key-2`, … that neither this copy of the authority nor the cluster knows.
    pub fn unused_name(&self, ledger: &Ledger) -> String {
        let is_unused = |name: &String| {
            !self.0.join(INVITED).join(name).exists() && ledger.invited().all(|key| key.invitation.name != *name)
        };
        (1..u32::MAX).map(|number| format!("key-{number}")).find(is_unused).unwrap_or_default()
    }

    /// Create keys in an empty directory, and record them. Returns the path of the recorded certificate.
    pub fn issue(&self, name: &str, role: Role, limit: Option<&Limit>, to: &Path) -> ExitResult<PathBuf> {
        match limit {
            Some(limit) => keys::issue_limited(self.0, to, limit)?,
            None => keys::issue(self.0, to, role)?,
        }
        let certificate = record(self.0, name, to)?;
        durable::replace(&to.join(NAME), name.as_bytes(), 0o600)
            .context(|| format!("cannot write to {}", to.display()))?;
        Ok(certificate)
    }

    /// The names with their certificates. A name has several if it was invited again.
    pub fn invited(&self) -> ExitResult<Vec<(String, PathBuf)>> {
        let mut all = Vec::new();
        for directory in entries(&self.0.join(INVITED))? {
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

/// A missing directory has none.
pub fn entries(directory: &Path) -> ExitResult<Vec<PathBuf>> {
    match fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        paths => paths.context(|| format!("cannot read {}", directory.display())),
    }
}

/// A private directory that appears at its path complete, or not at all.
pub struct Draft {
    directory: TempDir,
    target: PathBuf,
}

impl Draft {
    /// Deletes the draft of a process that was killed, which may contain a key. So the caller must keep others out.
    pub fn of(target: &Path) -> ExitResult<Draft> {
        let parent = target.parent().unwrap_or(target);
        // If it stays, the creation fails.
        let _ = fs::remove_dir_all(parent.join(DRAFT));
        let mut builder = tempfile::Builder::new();
        builder.prefix(DRAFT).rand_bytes(0).permissions(Permissions::from_mode(0o700));
        let directory = fs::create_dir_all(parent).and_then(|()| builder.tempdir_in(parent));
        Ok(Draft {
            directory: directory.context(|| format!("cannot write to {}", parent.display()))?,
            target: target.into(),
        })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Replaces an existing directory in one step, and deletes it.
    pub fn exchange(self) -> ExitResult {
        let what = || format!("cannot replace {}", self.target.display());
        renameat_with(CWD, self.path(), CWD, &self.target, RenameFlags::EXCHANGE).context(what)?;
        durable::sync_name(&self.target).context(what)
    }

    /// Replaces only an empty directory.
    pub fn install(self) -> ExitResult {
        let renamed = fs::rename(self.path(), &self.target).and_then(|()| durable::sync_name(&self.target));
        renamed.context(|| format!("cannot create {}", self.target.display()))
    }
}

/// Keep the certificate of new keys in the authority, where `keelfs invite` finds it. Returns its path.
pub fn record(authority: &Path, name: &str, keys: &Path) -> ExitResult<PathBuf> {
    let all = authority.join(INVITED);
    let directory = all.join(name);
    let file = directory.join(format!("{}.pem", uuid::Uuid::new_v4()));
    let write = || {
        fs::create_dir_all(&directory)?;
        durable::replace(&file, &fs::read(keys.join("cert.pem"))?, 0o600)?;
        durable::sync_name(&directory)?;
        durable::sync_name(&all)
    };
    write().context(|| format!("cannot record the certificate in {}", authority.display()))?;
    Ok(file)
}
