//! Keeps a restore from mixing a database and a journal of different ages. Journals are recognized by their names.
//!
//! For example, a snapshot has `app.db` and `app.db-wal`. SQLite has since merged that journal into the database, and
//! deleted it. If a restore of the missing files brought the journal back, SQLite would apply it to the newer database.
//! Whichever of the two is older, commits are lost or pages are mixed, and no error tells.
//!
//! Some databases are one file, with the journal beside it. Others are a directory, in which the journal has a fixed
//! name, such as PostgreSQL's `pg_wal`.

use crate::client::{Client, TreePath};
use crate::fs::{Attributes, FileKind, LogIndex};
use crate::proxy::Failure;
use std::collections::HashMap;

/// SQLite and DuckDB add these to the name of the database.
pub const SUFFIXES: [&str; 3] = ["-wal", "-journal", ".wal"];
/// SQLite's index of the journal. It has no data of its own.
const INDEX_SUFFIX: &str = "-shm";

/// Which names count as the directories of journals.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum JournalNames {
    /// Also `wal` and `appendonlydir`, which an ordinary directory may be called too.
    All,
    /// Only those that have a file of their database beside them.
    Certain,
}

/// Looks for databases and journals in one tree, and caches what it has looked up.
pub struct Journals<'a> {
    client: &'a Client,
    /// What is at each path that is known so far. `None`: nothing is there.
    found: HashMap<Vec<u8>, Option<Attributes>>,
    /// A directory of which `found` has all names, at any depth.
    listed: Option<TreePath>,
}

impl<'a> Journals<'a> {
    pub fn new(client: &'a Client) -> Journals<'a> {
        Journals { client, found: HashMap::new(), listed: None }
    }

    /// As [`Journals::new`], for a caller that has listed all `names` below `top`. These paths then need no requests.
    pub fn knowing<'t>(
        client: &'a Client,
        top: &TreePath,
        names: impl Iterator<Item = (&'t Vec<u8>, &'t Attributes)>,
    ) -> Journals<'a> {
        let found = names.map(|(path, found)| (top.join(path).as_bytes().to_vec(), Some(*found))).collect();
        Journals { client, found, listed: Some(top.clone()) }
    }

    /// Assume from now on that this file is at this path.
    pub fn assume(&mut self, path: &TreePath, file: Attributes) {
        self.found.insert(path.as_bytes().into(), Some(file));
    }

    /// Why a regular file that was saved at the log entry `since` must not be put at this path. Either it is the
    /// journal of an existing database in one file, or it is such a database, and a newer journal exists. `None`: it
    /// may be put there.
    pub async fn conflict_of_file(&mut self, path: &TreePath, since: LogIndex) -> Result<Option<String>, Failure> {
        let Some((directory, name)) = path.split() else { return Ok(None) };
        let databases =
            SUFFIXES.iter().chain([&INDEX_SUFFIX]).filter_map(|suffix| name.strip_suffix(suffix.as_bytes()));
        for database in databases.map(|name| directory.join(name)) {
            if self.file(&database).await?.is_some() {
                return Ok(Some(format!("it is a journal of the database {database}, which still exists")));
            }
        }
        let journal = self.journal_of(path, since).await?;
        Ok(journal.map(|journal| format!("it is a database, and its newer journal {journal} still exists")))
    }

    /// The journal of a database in one file, if it has data from after the entry `since`.
    pub async fn journal_of(&mut self, database: &TreePath, since: LogIndex) -> Result<Option<TreePath>, Failure> {
        let Some((directory, name)) = database.split() else { return Ok(None) };
        for journal in SUFFIXES.map(|suffix| directory.join(&[name, suffix.as_bytes()].concat())) {
            if self.file(&journal).await?.is_some_and(|found| found.size > 0 && found.version > since) {
                return Ok(Some(journal));
            }
        }
        Ok(None)
    }

    /// Why nothing old must be put at this path: it is, or lies in, the journal of an existing database that is a
    /// directory. `None`: there is no such database.
    pub async fn conflict_of_directory(
        &mut self,
        path: &TreePath,
        names: JournalNames,
    ) -> Result<Option<String>, Failure> {
        let mut at = path.clone();
        while let Some((directory, name)) = at.split() {
            let marker = str::from_utf8(name).ok().and_then(marker_beside);
            // A name that is its own marker is not certain to be a journal.
            let marker = marker.filter(|marker| names == JournalNames::All || marker.as_bytes() != name);
            if let Some(marker) = marker {
                let has_database = self.find(&directory.join(marker.as_bytes())).await?.is_some();
                if has_database {
                    return Ok(Some(format!(
                        "it belongs to the journal of the database in {directory}, which still exists"
                    )));
                }
            }
            at = directory;
        }
        Ok(None)
    }

    /// The regular file at this path, if there is one.
    async fn file(&mut self, path: &TreePath) -> Result<Option<Attributes>, Failure> {
        Ok(self.find(path).await?.filter(|found| found.kind == FileKind::File))
    }

    async fn find(&mut self, path: &TreePath) -> Result<Option<Attributes>, Failure> {
        let is_listed = self.listed.as_ref().is_some_and(|top| path.as_ref().starts_with(top));
        let known = self.found.get(path.as_bytes()).copied();
        if is_listed || known.is_some() {
            return Ok(known.flatten());
        }
        let found = match self.client.resolve(path).await {
            // The name is missing, or too long to exist.
            Err(Failure::Refused(_)) => None,
            found => Some(found?),
        };
        self.found.insert(path.as_bytes().into(), found);
        Ok(found)
    }
}

/// If this is the name of a journal, returns its *marker*: the name in the same directory that shows that the database
/// exists.
fn marker_beside(name: &str) -> Option<&str> {
    let is_numbered_log = name.strip_suffix(".log").is_some_and(|number| number.parse::<u64>().is_ok());
    match name {
        // PostgreSQL
        "pg_wal" | "pg_xlog" => Some("PG_VERSION"),
        // MySQL and MariaDB
        "#innodb_redo" | "ib_logfile0" | "ib_logfile1" => Some("ibdata1"),
        _ if name.starts_with("aria_log.") => Some("aria_log_control"),
        // MongoDB
        "journal" => Some("WiredTiger"),
        // LevelDB and RocksDB
        _ if is_numbered_log => Some("CURRENT"),
        // InfluxDB, Prometheus, etcd and Redis keep this directory, and delete old files in it.
        "wal" | "appendonlydir" => Some(name),
        _ => None,
    }
}
