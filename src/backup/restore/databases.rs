//! Finds the databases that a replacement would damage.
//!
//! Suppose that a restore replaces the directory of a running PostgreSQL. The server opens its files by name, so it
//! writes its cached pages into the restored files, at the latest when it shuts down.
//!
//! Open files do not reveal such a server: an idle PostgreSQL has none. So this module looks for what keeps a second
//! server out of the directory: a lock, or a pid file. That works with scoped certificates, and with mounts of all
//! releases.

use super::journals::SUFFIXES;
use crate::client::{Client, Error, Result, TreePath};
use crate::fs::{Attributes, FileKind, Ino, LockMode, LockOwner, LockRange, Refusal, RestoreStep, SessionId};
use crate::proxy::{Failure, ask};
use std::collections::BTreeMap;

const PID_FILE: &str = "postmaster.pid";
/// The file that a server locks, and a name beside it that tells its directory from others.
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
/// InfluxDB 1 and Redis have these names, and lock nothing.
const UNLOCKED_NAMES: [&str; 3] = ["wal", "appendonlydir", "dump.rdb"];
/// A server only reads such files of its directory.
const SETTINGS_ENDINGS: [&str; 2] = [".conf", ".cnf"];

/// Entries of one directory, by name.
type Entries = BTreeMap<Vec<u8>, Attributes>;

/// The databases in a target, and around it.
#[derive(Default)]
pub struct Databases {
    /// For each database that runs, a sentence that says how that shows.
    pub running: Vec<String>,
    /// The directories of the databases that may or may not run.
    pub doubtful: Vec<TreePath>,
}

impl Databases {
    /// Find the databases in and above the target. This lists all directories below the target.
    pub async fn at(client: &Client, target: &TreePath) -> Result<Databases> {
        let mut databases = Databases::default();
        let failed = |failure| Error::call("look for databases in", target, &failure);
        let Some(top) = client.find(target).await.map_err(failed)? else { return Ok(databases) };
        databases.look_above(client, target).await.map_err(failed)?;
        // A doubtful database counts only in the target's own directory. Further up, a mere name such as `wal` would
        // make every restore doubtful.
        let parent = target.split().map(|(parent, _)| parent);
        databases.doubtful.retain(|directory| Some(directory) == parent.as_ref());
        if top.kind == FileKind::Directory {
            databases.look_below(client, target, top.ino).await.map_err(failed)?;
        }
        Ok(databases)
    }

    /// Fails if a database runs. `force`: the name of the option that overrides this.
    pub fn check(&self, target: &TreePath, force: &str) -> Result {
        let Some(sign) = self.running.first() else { return Ok(()) };
        let others = match self.running.len() - 1 {
            0 => String::new(),
            count => format!(" (further databases: {count})"),
        };
        let why = format!(
            "{sign}{others}. A running database can damage the restored files, so nothing was changed. Stop the \
             database, and repeat the restore. If it has crashed and does not run, add {force}"
        );
        Err(Error::other(why).during("restore", target))
    }

    /// Examine each directory above the target, because the target may be a part of a database. These directories are
    /// not listed: only the names that would show a database are looked up.
    async fn look_above(&mut self, client: &Client, target: &TreePath) -> Result<(), Failure> {
        if SETTINGS_ENDINGS.iter().any(|ending| target.as_bytes().ends_with(ending.as_bytes())) {
            return Ok(());
        }
        let Some((_, own_name)) = target.split() else { return Ok(()) };

        // In the target's own directory, the target itself and its journals are looked up too.
        let mut names = vec![own_name.to_vec()];
        names.extend(SUFFIXES.map(|suffix| [own_name, suffix.as_bytes()].concat()));
        let mut at = target.clone();
        while let Some((directory, _)) = at.split() {
            names.extend(LOCK_FILES.as_flattened().iter().map(|name| name.as_bytes().to_vec()));
            names.push(PID_FILE.as_bytes().to_vec());
            let entries = look_up(client, &directory, std::mem::take(&mut names)).await?;
            self.examine(client, &directory, &entries).await?;
            at = directory;
        }
        Ok(())
    }

    /// Examine the directory `top` and all below it, except the hidden directories of restores.
    async fn look_below(&mut self, client: &Client, target: &TreePath, top: Ino) -> Result<(), Failure> {
        let mut left = vec![(target.clone(), top)];
        while let Some((directory, ino)) = left.pop() {
            let listed = match client.entries(ino, usize::MAX).await {
                // A program has deleted it meanwhile.
                Err(Failure::Refused(Refusal::NoSuchInode)) => continue,
                listed => listed?,
            };
            let entries: Entries =
                listed.into_iter().map(|entry| (entry.name.as_bytes().to_vec(), entry.attributes)).collect();
            for (name, found) in &entries {
                if found.kind == FileKind::Directory && !name.starts_with(RestoreStep::HIDDEN.as_bytes()) {
                    left.push((directory.join(name), found.ino));
                }
            }
            self.examine(client, &directory, &entries).await?;
        }
        Ok(())
    }

    /// Add the database of this directory, if these entries show one.
    async fn examine(&mut self, client: &Client, directory: &TreePath, entries: &Entries) -> Result<(), Failure> {
        for (name, file) in entries {
            if file.kind != FileKind::File || !is_locked_by_database(name, entries) {
                continue;
            }
            if has_lock(client, file.ino).await? {
                self.running.push(format!("a program has locked the database file {}", directory.join(name)));
                return Ok(());
            }
        }

        let pid_file = entries.get(PID_FILE.as_bytes());
        // A restored pid file keeps its old modification time. A server that starts creates the file again.
        if pid_file.is_some_and(|file| file.mtime >= file.btime) {
            self.running
                .push(format!("PostgreSQL has not shut down, as {} shows", directory.join(PID_FILE.as_bytes())));
        } else if pid_file.is_some() || UNLOCKED_NAMES.iter().any(|name| entries.contains_key(name.as_bytes())) {
            self.doubtful.push(directory.clone());
        }
        Ok(())
    }
}

/// The entries that a directory has among these names.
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

/// Whether a lock on this entry would be that of a database.
fn is_locked_by_database(name: &[u8], entries: &Entries) -> bool {
    let has_journal = SUFFIXES.iter().any(|suffix| entries.contains_key(&[name, suffix.as_bytes()].concat()));
    let is_lock_file =
        LOCK_FILES.iter().any(|[lock, marker]| name == lock.as_bytes() && entries.contains_key(marker.as_bytes()));
    has_journal || is_lock_file || LOCKED_ENDINGS.iter().any(|ending| name.ends_with(ending.as_bytes()))
}

/// Whether any program has a lock on the file, with `fcntl` or with `flock`.
async fn has_lock(client: &Client, file: Ino) -> Result<bool, Failure> {
    let whole = LockRange { start: 0, end: u64::MAX };
    for owner in [LockOwner::Posix(0), LockOwner::Flock(0)] {
        match client.ask(ask::test_lock(file, SessionId(0), owner, whole, LockMode::Exclusive)).await {
            Ok(Some(_)) => return Ok(true),
            Ok(None) | Err(Failure::Refused(Refusal::NoSuchInode)) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(false)
}
