//! The tree of a running cluster, as the verbs on files use it.

use crate::cli::error::CliResult;
use crate::cli::remote::Remote;
use crate::fs::{Answer, Attributes, Command, Credentials, DirectoryEntry, Ino, Query, Refusal, Reply};
use crate::volume::{Failure, Volume};
use bytes::Bytes;
use std::time::{Duration, Instant};

/// How many entries of a directory are requested at a time.
pub const PAGE_ENTRIES: u32 = 1000;

/// The connection of one verb.
pub struct Tree {
    pub volume: Volume,
    /// Applies to each call and not to the whole verb, because an upload takes as long as its size requires.
    timeout: Duration,
}

impl Tree {
    pub async fn connect(remote: &Remote) -> CliResult<Tree> {
        remote.check_access().await?;
        Ok(Tree { volume: remote.volume("command"), timeout: remote.timeout })
    }

    pub fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    pub async fn submit(&self, command: Command, body: Bytes) -> Result<Reply, Failure> {
        self.volume.submit(own_credentials(), command, body, self.deadline()).await
    }

    pub async fn resolve(&self, path: &[u8]) -> Result<Attributes, Failure> {
        let query = Query::Resolve { path: Bytes::copy_from_slice(path) };
        match self.volume.query(query, self.deadline()).await? {
            Answer::Attributes(attributes) => Ok(attributes),
            other => Err(unexpected(&other)),
        }
    }

    pub async fn attributes(&self, ino: Ino) -> Result<Attributes, Failure> {
        match self.volume.query(Query::Attributes { ino }, self.deadline()).await? {
            Answer::Attributes(attributes) => Ok(attributes),
            other => Err(unexpected(&other)),
        }
    }

    /// The next entries of a directory after this position, at most [`PAGE_ENTRIES`]. None: there are no more.
    pub async fn entries(&self, directory: Ino, after: u64) -> Result<Vec<DirectoryEntry>, Failure> {
        let query = Query::ReadDirectory { ino: directory, after, limit: PAGE_ENTRIES };
        match self.volume.query(query, self.deadline()).await? {
            Answer::Directory { entries, .. } => Ok(entries),
            other => Err(unexpected(&other)),
        }
    }

    pub async fn xattr(&self, ino: Ino, name: impl Into<Bytes>) -> Result<Option<Bytes>, Failure> {
        let query = Query::Xattr { ino, name: name.into() };
        match self.volume.query(query, self.deadline()).await {
            Ok(Answer::Bytes(value)) => Ok(Some(value)),
            Ok(other) => Err(unexpected(&other)),
            Err(Failure::Refused(Refusal::NoSuchXattr)) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// The names of the stored extended attributes.
    pub async fn xattr_names(&self, ino: Ino) -> Result<Vec<Bytes>, Failure> {
        match self.volume.query(Query::ListXattrs { ino }, self.deadline()).await? {
            Answer::Bytes(list) => {
                let names = list.split(|byte| *byte == 0).filter(|name| !name.is_empty());
                Ok(names.map(Bytes::copy_from_slice).collect())
            }
            other => Err(unexpected(&other)),
        }
    }

    /// The remaining seconds of the file's life (`user.keelfs.ttl`); `None` if it does not expire.
    pub async fn ttl(&self, ino: Ino) -> Result<Option<String>, Failure> {
        let value = self.xattr(ino, &b"user.keelfs.ttl"[..]).await?;
        Ok(value.map(|value| String::from_utf8_lossy(&value).into_owned()))
    }

    /// End the session.
    pub async fn close(&self) {
        self.volume.close().await;
    }
}

pub fn unexpected(answer: &Answer) -> Failure {
    Failure::Stopped(format!("unexpected kind of answer: {answer:?}"))
}

/// New files belong to the current user.
pub fn own_credentials() -> Credentials {
    Credentials { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() }
}
