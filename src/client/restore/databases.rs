//! Finds the running databases in and above the target of a restore.
//!
//! A running PostgreSQL opens its files by name, so it would write its cached pages into the restored files, and damage
//! them. So the restore is refused.
//!
//! Asking the mounts for their open files would not reveal such a server, because an idle PostgreSQL may have no file
//! of its directory open. But each such server keeps a second server out of its directory with a lock or a pid file.
//! Looking for those needs only ordinary queries, so it also works with a scoped certificate, and with mounts of all
//! releases.

use super::journals::JOURNAL_SUFFIXES;
use crate::{Client, Error, Result, TreePath};
use keelfs_fs::{Attributes, FileKind, Ino, LockMode, LockOwner, LockRange, Refusal, RestoreStep, SessionId};
use keelfs_proxy::{Failure, ask};
use std::collections::BTreeMap;

/// PostgreSQL creates this file when it starts, and removes it when it shuts down.
const PID_FILE: &str = "postmaster.pid";
/// A file that a server locks, and a name beside it that confirms that the directory belongs to that server.
const LOCK_FILES: [[&str; 2]; 5] = [
    // MySQL and MariaDB
    ["ibdata1", "mysql"],
    ["aria_log_control", "mysql"],
    // MongoDB
    ["WiredTiger.lock", "WiredTiger"],
    // LevelDB and RocksDB
    ["LOCK", "CURRENT"],
    // Prometheus
    ["lock", "wal"],
];
/// DuckDB, LMDB, etcd and InfluxDB 2 lock files with these endings.
const LOCKED_ENDINGS: [&str; 4] = [".duckdb", ".mdb", ".wal", ".bolt"];
/// InfluxDB 1 and Redis have these names in their directories, and lock nothing. So it is unknown whether they run.
const UNLOCKED_NAMES: [&str; 3] = ["wal", "appendonlydir", "dump.rdb"];
/// Files with these endings hold settings. A server only reads them, so they may be restored while it runs.
const SETTINGS_ENDINGS: [&str; 2] = [".conf", ".cnf"];

type Entries = BTreeMap<Vec<u8>, Attributes>;

#[derive(Default)]
pub struct Databases {
    /// For each database that runs: the evidence, as a sentence for the user.
    pub running: Vec<String>,
    /// The directories that look like those of databases, but show no sign of whether the database runs.
    pub doubtful: Vec<TreePath>,
}

impl Databases {
    /// This lists all directories below the target. If the target does not exist, the restore replaces nothing, and the
    /// result is empty.
    pub async fn at(client: &Client, target: &TreePath) -> Result<Databases> {
        let mut databases = Databases::default();
        let failed = |failure| Error::call("look for databases in", target, &failure);
        let Some(top) = client.find(target).await.map_err(failed)? else { return Ok(databases) };
        databases.look_above(client, target).await.map_err(failed)?;
        // Only the target's parent counts. Otherwise one name such as `wal` in the root would make every restore
        // doubtful.
        let parent = target.split().map(|(parent, _)| parent);
        databases.doubtful.retain(|directory| Some(directory) == parent.as_ref());
        if top.kind == FileKind::Directory {
            databases.look_below(client, target, top.ino).await.map_err(failed)?;
        }
        Ok(databases)
    }

    /// Fail if a database runs. `force` is the name of the option that skips this check.
    pub fn check(&self, target: &TreePath, force: &str) -> Result {
        let Some(evidence) = self.running.first() else { return Ok(()) };
        let others = match self.running.len() - 1 {
            0 => String::new(),
            count => format!(" (further databases: {count})"),
        };
        let why = format!(
            "{evidence}{others}. A running database can damage the restored files, so nothing was changed. Stop the \
             database, and repeat the restore. If it has crashed and does not run, add {force}"
        );
        Err(Error::other(why).during("restore", target))
    }

    /// The target may be a part of a database. The directories above it are not listed: only the names that show a
    /// running server are looked up.
    async fn look_above(&mut self, client: &Client, target: &TreePath) -> Result<(), Failure> {
        if SETTINGS_ENDINGS.iter().any(|ending| target.as_bytes().ends_with(ending.as_bytes())) {
            return Ok(());
        }
        let Some((_, own_name)) = target.split() else { return Ok(()) };

        // The target may itself be a database in one file, as with SQLite. These names are looked up only in its
        // parent.
        let mut target_names = vec![own_name.to_vec()];
        target_names.extend(JOURNAL_SUFFIXES.map(|suffix| [own_name, suffix.as_bytes()].concat()));
        let mut at = target.clone();
        while let Some((directory, _)) = at.split() {
            let mut names = std::mem::take(&mut target_names);
            names.extend(LOCK_FILES.as_flattened().iter().map(|name| name.as_bytes().to_vec()));
            names.push(PID_FILE.as_bytes().to_vec());
            let entries = look_up(client, &directory, names).await?;
            self.examine(client, &directory, &entries).await?;
            at = directory;
        }
        Ok(())
    }

    async fn look_below(&mut self, client: &Client, target: &TreePath, top: Ino) -> Result<(), Failure> {
        let mut unvisited = vec![(target.clone(), top)];
        while let Some((directory, ino)) = unvisited.pop() {
            let listed = match client.entries(ino, usize::MAX).await {
                // A program has deleted the directory since its parent was listed.
                Err(Failure::Refused(Refusal::NoSuchInode)) => continue,
                listed => listed?,
            };
            let entries: Entries =
                listed.into_iter().map(|entry| (entry.name.as_bytes().to_vec(), entry.attributes)).collect();
            for (name, found) in &entries {
                if found.kind == FileKind::Directory && !name.starts_with(RestoreStep::HIDDEN.as_bytes()) {
                    unvisited.push((directory.join(name), found.ino));
                }
            }
            self.examine(client, &directory, &entries).await?;
        }
        Ok(())
    }

    async fn examine(&mut self, client: &Client, directory: &TreePath, entries: &Entries) -> Result<(), Failure> {
        for (name, file) in entries {
            if file.kind != FileKind::File || !is_database_file(name, entries) {
                continue;
            }
            if has_lock(client, file.ino).await? {
                self.running.push(format!("a program has locked the database file {}", directory.join(name)));
                return Ok(());
            }
        }

        let pid_file = entries.get(PID_FILE.as_bytes());
        // A backup of a running server contains its pid file, so an earlier restore may have created this one. A
        // restored file is born during the restore, but gets the older modification time from the backup. A server
        // writes its pid file only after creating it.
        let is_pid_file_of_server = pid_file.is_some_and(|file| file.mtime >= file.btime);
        if is_pid_file_of_server {
            self.running
                .push(format!("PostgreSQL has not shut down, as {} shows", directory.join(PID_FILE.as_bytes())));
        } else if pid_file.is_some() || UNLOCKED_NAMES.iter().any(|name| entries.contains_key(name.as_bytes())) {
            self.doubtful.push(directory.clone());
        }
        Ok(())
    }
}

async fn look_up(client: &Client, directory: &TreePath, names: Vec<Vec<u8>>) -> Result<Entries, Failure> {
    let mut entries = Entries::new();
    for name in names {
        match client.resolve(&directory.join(&name)).await {
            Ok(found) => {
                entries.insert(name, found);
            }
            // The name is missing, or too long to exist.
            Err(Failure::Refused(_)) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(entries)
}

/// Whether a database would lock the file with this name. SQLite allows any name, but a journal such as `app-wal` shows
/// that `app` is a database.
fn is_database_file(name: &[u8], entries: &Entries) -> bool {
    let has_journal = JOURNAL_SUFFIXES.iter().any(|suffix| entries.contains_key(&[name, suffix.as_bytes()].concat()));
    let is_lock_file =
        LOCK_FILES.iter().any(|[lock, marker]| name == lock.as_bytes() && entries.contains_key(marker.as_bytes()));
    has_journal || is_lock_file || LOCKED_ENDINGS.iter().any(|ending| name.ends_with(ending.as_bytes()))
}

pub(super) async fn has_lock(client: &Client, file: Ino) -> Result<bool, Failure> {
    // The query ignores the locks of the owner who asks. No client has the session 0, so no lock is ignored.
    let no_session = SessionId(0);
    let whole = LockRange { start: 0, end: u64::MAX };
    for owner in [LockOwner::Posix(0), LockOwner::Flock(0)] {
        match client.ask(ask::test_lock(file, no_session, owner, whole, LockMode::Exclusive)).await {
            Ok(Some(_)) => return Ok(true),
            Ok(None) | Err(Failure::Refused(Refusal::NoSuchInode)) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(false)
}
