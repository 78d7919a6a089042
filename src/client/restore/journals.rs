//! Keeps a restore from mixing a database and a journal of different ages. Journals are recognized by their names.
//!
//! For example, a snapshot has `app.db` and `app.db-wal`. SQLite has since merged that journal into the database, and
//! deleted it. If a restore brought the journal back, SQLite would apply it to the newer database. An old database
//! beside a newer journal is as bad. In both cases, commits are lost or pages of different ages are mixed, and the
//! database reports no error.
//!
//! Some databases are one file, with the journal beside it. Others are a directory, in which the journal has a fixed
//! name. A second fixed name, the *marker*, shows that such a database still exists.

use crate::{Client, TreePath};
use keelfs_fs::{Attributes, FileKind, LogIndex};
use keelfs_proxy::Failure;
use std::collections::HashMap;

/// SQLite and DuckDB name a journal by adding one of these to the name of the database.
pub const JOURNAL_SUFFIXES: [&str; 3] = ["-wal", "-journal", ".wal"];
/// SQLite's index of the journal. It has no data of its own.
const INDEX_SUFFIX: &str = "-shm";

/// Which names count as journals, for the databases that are directories.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum JournalNames {
    /// Also `wal` and `appendonlydir`, which are their own markers, and may be ordinary directories.
    All,
    /// Only the names whose marker is another name.
    Certain,
}

/// Which journals of a database file count as a conflict.
#[derive(Clone, Copy)]
pub enum JournalAge {
    Any,
    WrittenAfter(LogIndex),
}

impl JournalAge {
    fn includes(self, journal: &Attributes) -> bool {
        match self {
            // Every real version is above 0.
            JournalAge::Any => journal.version > LogIndex(0),
            JournalAge::WrittenAfter(index) => journal.version > index,
        }
    }
}

enum Marker {
    Beside(&'static str),
    /// The database deletes old files in its journal directory, so none of them may be restored while that directory
    /// exists.
    JournalItself,
}

/// Looks for databases and journals in one tree, and caches what it has looked up.
pub struct Journals<'a> {
    client: &'a Client,
    found: HashMap<Vec<u8>, Option<Attributes>>,
    /// A directory whose names are all in `found`, at any depth. A path below it that `found` lacks does not exist.
    listed: Option<TreePath>,
}

impl<'a> Journals<'a> {
    pub fn new(client: &'a Client) -> Journals<'a> {
        Journals { client, found: HashMap::new(), listed: None }
    }

    /// For a caller that has listed all `names` below `top`. These paths then need no requests.
    pub fn knowing<'t>(
        client: &'a Client,
        top: &TreePath,
        names: impl Iterator<Item = (&'t Vec<u8>, &'t Attributes)>,
    ) -> Journals<'a> {
        let found = names.map(|(path, found)| (top.join(path).as_bytes().to_vec(), Some(*found))).collect();
        Journals { client, found, listed: Some(top.clone()) }
    }

    /// Let later checks take a file into account that the restore has yet to put there.
    pub fn assume(&mut self, path: &TreePath, file: Attributes) {
        self.found.insert(path.as_bytes().into(), Some(file));
    }

    /// The reason, if there is one, why restoring an inode of this `kind` to this path would damage a database.
    pub async fn conflict(
        &mut self,
        path: &TreePath,
        kind: FileKind,
        names: JournalNames,
        age: JournalAge,
    ) -> Result<Option<String>, Failure> {
        // A journal directory may contain inodes of any kind, whereas a database file and its journal are regular.
        match self.conflict_of_directory(path, names).await? {
            None if kind == FileKind::File => self.conflict_of_file(path, age).await,
            conflict => Ok(conflict),
        }
    }

    /// For the databases that are one file.
    pub async fn conflict_of_file(&mut self, path: &TreePath, age: JournalAge) -> Result<Option<String>, Failure> {
        let Some((directory, name)) = path.split() else { return Ok(None) };
        let database_names =
            JOURNAL_SUFFIXES.iter().chain([&INDEX_SUFFIX]).filter_map(|suffix| name.strip_suffix(suffix.as_bytes()));
        for database in database_names.map(|name| directory.join(name)) {
            if self.file(&database).await?.is_some() {
                return Ok(Some(format!("it is a journal of the database {database}, which still exists")));
            }
        }
        let journal = self.journal_of(path, age).await?;
        Ok(journal.map(|journal| format!("it is a database, and its newer journal {journal} still exists")))
    }

    pub async fn journal_of(&mut self, database: &TreePath, age: JournalAge) -> Result<Option<TreePath>, Failure> {
        let Some((directory, name)) = database.split() else { return Ok(None) };
        for journal in JOURNAL_SUFFIXES.map(|suffix| directory.join(&[name, suffix.as_bytes()].concat())) {
            if self.file(&journal).await?.is_some_and(|found| found.size > 0 && age.includes(&found)) {
                return Ok(Some(journal));
            }
        }
        Ok(None)
    }

    /// For the databases that are directories.
    async fn conflict_of_directory(&mut self, path: &TreePath, names: JournalNames) -> Result<Option<String>, Failure> {
        let mut at = path.clone();
        while let Some((directory, name)) = at.split() {
            let is_journal_of_existing_database = match str::from_utf8(name).ok().and_then(marker_of_journal) {
                Some(Marker::Beside(marker)) => self.exists(&directory.join(marker.as_bytes())).await?,
                Some(Marker::JournalItself) if names == JournalNames::All => self.exists(&directory.join(name)).await?,
                Some(Marker::JournalItself) | None => false,
            };
            if is_journal_of_existing_database {
                return Ok(Some(format!(
                    "it belongs to the journal of the database in {directory}, which still exists"
                )));
            }
            at = directory;
        }
        Ok(None)
    }

    async fn exists(&mut self, path: &TreePath) -> Result<bool, Failure> {
        Ok(self.find(path).await?.is_some())
    }

    async fn file(&mut self, path: &TreePath) -> Result<Option<Attributes>, Failure> {
        Ok(self.find(path).await?.filter(|found| found.kind == FileKind::File))
    }

    async fn find(&mut self, path: &TreePath) -> Result<Option<Attributes>, Failure> {
        if let Some(cached) = self.found.get(path.as_bytes()) {
            return Ok(*cached);
        }
        let is_in_listed_tree = self.listed.as_ref().is_some_and(|top| path.as_ref().starts_with(top));
        if is_in_listed_tree {
            return Ok(None);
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

fn marker_of_journal(name: &str) -> Option<Marker> {
    let is_numbered_log = name.strip_suffix(".log").is_some_and(|number| number.parse::<u64>().is_ok());
    match name {
        // PostgreSQL
        "pg_wal" | "pg_xlog" => Some(Marker::Beside("PG_VERSION")),
        // MySQL and MariaDB
        "#innodb_redo" | "ib_logfile0" | "ib_logfile1" => Some(Marker::Beside("ibdata1")),
        _ if name.starts_with("aria_log.") => Some(Marker::Beside("aria_log_control")),
        // MongoDB
        "journal" => Some(Marker::Beside("WiredTiger")),
        // LevelDB and RocksDB
        _ if is_numbered_log => Some(Marker::Beside("CURRENT")),
        // InfluxDB, Prometheus, etcd and Redis
        "wal" | "appendonlydir" => Some(Marker::JournalItself),
        _ => None,
    }
}
