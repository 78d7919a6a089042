//! Finds the databases that a replacement would damage.
//!
//! A database opens its files by name, so it writes its cached pages into the restored files, at the latest when it
//! shuts down. Open files do not show it: an idle PostgreSQL has none. So this module looks for what keeps a second
//! server out of the directory: a lock, or a pid file. That works with limited keys, and with mounts of all releases.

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

type Entries = BTreeMap<Vec<u8>, Attributes>;

/// The databases in a target, and around it.
#[derive(Default)]
pub struct Databases {
    /// For each that runs, how that shows.
    pub running: Vec<String>,
    /// The directories of those that may or may not run.
    pub doubtful: Vec<TreePath>,
}

impl Databases {
    /// Lists all directories of the target.
    pub async fn at(client: &Client, target: &TreePath) -> Result<Databases> {
        let mut databases = Databases::default();
        let failed = |failure| Error::call("look for databases in", target, &failure);
        let Some(top) = client.find(target).await.map_err(failed)? else { return Ok(databases) };
        databases.look_above(client, target).await.map_err(failed)?;
        // Further up, a mere name would make every restore doubtful.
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

    /// The target may be a part of a database.
    async fn look_above(&mut self, client: &Client, target: &TreePath) -> Result<(), Failure> {
        if SETTINGS_ENDINGS.iter().any(|ending| target.as_bytes().ends_with(ending.as_bytes())) {
            return Ok(());
        }
        let Some((_, own)) = target.split() else { return Ok(()) };
        let mut names = vec![own.to_vec()];
        names.extend(SUFFIXES.map(|suffix| [own, suffix.as_bytes()].concat()));
        let mut at = target.clone();
        while let Some((directory, _)) = at.split() {
            names.extend(LOCK_FILES.as_flattened().iter().chain([&PID_FILE]).map(|name| name.as_bytes().to_vec()));
            let mut entries = Entries::new();
            for name in names.drain(..) {
                match client.resolve(&directory.join(&name)).await {
                    Ok(found) => entries.extend([(name, found)]),
                    // Also if the name is too long.
                    Err(Failure::Refused(_)) => {}
                    Err(failure) => return Err(failure),
                }
            }
            self.examine(client, &directory, &entries).await?;
            at = directory;
        }
        Ok(())
    }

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

    async fn examine(&mut self, client: &Client, directory: &TreePath, entries: &Entries) -> Result<(), Failure> {
        for (name, file) in entries {
            if file.kind == FileKind::File && is_locked_by_database(name, entries) && has_lock(client, file.ino).await?
            {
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

/// Whether a lock on this entry would be that of a database.
fn is_locked_by_database(name: &[u8], entries: &Entries) -> bool {
    let has_journal = SUFFIXES.iter().any(|suffix| entries.contains_key(&[name, suffix.as_bytes()].concat()));
    let is_lock_file =
        LOCK_FILES.iter().any(|[lock, marker]| name == lock.as_bytes() && entries.contains_key(marker.as_bytes()));
    has_journal || is_lock_file || LOCKED_ENDINGS.iter().any(|ending| name.ends_with(ending.as_bytes()))
}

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
