//! The authority's record of invited keys: `invited/NAME/ID.pem`. It keeps their certificates, and never a private key.

use super::invitation::NAME;
use crate::cli::error::{CliResult, Context};
use crate::durable;
use crate::net::{Limit, Role, keys};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const INVITED: &str = "invited";
const DRAFT: &str = ".keelfs-draft";

pub struct Authority<'a>(pub &'a Path);

impl Authority<'_> {
    /// Create keys in an empty directory, and record them. Without a name, they get the next free number.
    pub fn issue(&self, name: Option<&str>, (role, limit): (Role, Option<&Limit>), to: &Path) -> CliResult<String> {
        match limit {
            Some(limit) => keys::issue_limited(self.0, to, limit)?,
            None => keys::issue(self.0, to, role)?,
        }
        self.record(name, to).context(|| format!("cannot record the keys in {}", self.0.display()))
    }

    fn record(&self, name: Option<&str>, keys: &Path) -> io::Result<String> {
        let all = self.0.join(INVITED);
        let name = name.map_or_else(|| claim_number(&all), |name| Ok(name.into()))?;
        let directory = all.join(&name);
        fs::create_dir_all(&directory)?;
        let file = directory.join(format!("{}.pem", uuid::Uuid::new_v4()));
        durable::replace(&file, &fs::read(keys.join("cert.pem"))?, 0o600)?;
        durable::sync_name(&directory)?;
        durable::sync_name(&all)?;
        durable::replace(&keys.join(NAME), name.as_bytes(), 0o600)?;
        Ok(name)
    }

    /// The names with their certificates. A name has several if it was invited again.
    pub fn invited(&self) -> CliResult<Vec<(String, PathBuf)>> {
        let mut all = Vec::new();
        for directory in entries(&self.0.join(INVITED))? {
            let name = directory.file_name().unwrap_or_default().to_string_lossy();
            let files = entries(&directory)?.into_iter().filter(|file| file.extension().is_some_and(|it| it == "pem"));
            all.extend(files.map(|file| (name.to_string(), file)));
        }
        all.sort();
        Ok(all)
    }
}

fn claim_number(all: &Path) -> io::Result<String> {
    fs::create_dir_all(all)?;
    for name in (1..u32::MAX).map(|number| format!("key-{number}")) {
        match fs::create_dir(all.join(&name)) {
            Err(why) if why.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created.map(|()| name),
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// A missing directory has none.
pub fn entries(directory: &Path) -> CliResult<Vec<PathBuf>> {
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
    pub fn of(target: &Path) -> CliResult<Draft> {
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

    /// Replaces only an empty directory.
    pub fn install(self) -> CliResult {
        let renamed = fs::rename(self.path(), &self.target).and_then(|()| durable::sync_name(&self.target));
        renamed.context(|| format!("cannot create {}", self.target.display()))
    }
}
