//! Changes several files in one step.
//!
//! A [`Transaction`] only collects checks and changes by path. The state machine knows no paths, so [`Client::commit`]
//! looks up the directory of each path. The proxy uploads the new contents, and one log entry then makes all changes,
//! or none.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::modes::NewMode;
use super::path::TreePath;
use bytes::Bytes;
use futures_util::future::try_join_all;
use keelfs_base::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_STEPS_MAX};
use keelfs_base::text::printable;
use keelfs_fs::{Check, Location, LogIndex, Refusal, Reply, Step, path_below};
use keelfs_proxy::{Failure, Sender};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Checks, and changes that are made in one step if all checks hold. See [`Client::commit`].
///
/// The checks see the tree before the first change. The changes are made in order.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    checks: Vec<(PathBuf, Condition)>,
    changes: Vec<(PathBuf, Change)>,
}

#[derive(Clone, Copy, Debug)]
enum Condition {
    Version(u64),
    Token(u64),
}

#[derive(Clone, Debug)]
enum Change {
    Write { contents: Bytes, mode: NewMode, is_ephemeral: bool },
    RenameTo(PathBuf),
    Remove,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// The index of the transaction's log entry, which is also the index of its [events](super::Event).
    pub index: u64,
    /// For each change in order, the version of the file that it has written or renamed. 0: the change leaves no file,
    /// as a removal does.
    pub versions: Vec<u64>,
}

impl Transaction {
    /// A transaction without checks and changes.
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Only if the file has this version; with 0, only if it does not exist.
    pub fn if_version(self, path: impl AsRef<Path>, version: u64) -> Transaction {
        self.check(path.as_ref(), Condition::Version(version))
    }

    /// Only if the exclusive lock with this [token](super::Lock::token) is still held on the file.
    pub fn if_token(self, path: impl AsRef<Path>, token: u64) -> Transaction {
        self.check(path.as_ref(), Condition::Token(token))
    }

    /// Create a file or replace its contents. An existing file keeps its owner, permissions, attributes, expiry
    /// and other names.
    pub fn write(self, path: impl AsRef<Path>, contents: impl Into<Vec<u8>>) -> Transaction {
        self.write_with_new_mode(path.as_ref(), contents.into(), NewMode::DEFAULT)
    }

    /// As [`Transaction::write`], with the permissions that the file gets if it is created. No umask applies.
    pub fn write_with_mode(self, path: impl AsRef<Path>, contents: impl Into<Vec<u8>>, mode: u32) -> Transaction {
        self.write_with_new_mode(path.as_ref(), contents.into(), NewMode::Exact(mode))
    }

    #[doc(hidden)]
    pub fn write_with_new_mode(self, path: &Path, contents: Vec<u8>, mode: NewMode) -> Transaction {
        self.change(path, Change::Write { contents: contents.into(), mode, is_ephemeral: false })
    }

    /// Create an ephemeral file. It replaces a file at the path.
    pub(super) fn publish(self, path: &Path, contents: Bytes) -> Transaction {
        self.change(path, Change::Write { contents, mode: NewMode::DEFAULT, is_ephemeral: true })
    }

    /// Rename a file or a directory. It replaces a file or an empty directory at `to`.
    pub fn rename(self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> Transaction {
        self.change(from.as_ref(), Change::RenameTo(to.as_ref().into()))
    }

    /// Remove a file or an empty directory. It must exist.
    pub fn remove(self, path: impl AsRef<Path>) -> Transaction {
        self.change(path.as_ref(), Change::Remove)
    }

    fn check(mut self, path: &Path, condition: Condition) -> Transaction {
        self.checks.push((path.into(), condition));
        self
    }

    fn change(mut self, path: &Path, change: Change) -> Transaction {
        self.changes.push((path.into(), change));
        self
    }

    fn contents(&self) -> impl Iterator<Item = &Bytes> {
        self.changes.iter().filter_map(|(_, change)| match change {
            Change::Write { contents, .. } => Some(contents),
            Change::RenameTo(_) | Change::Remove => None,
        })
    }

    pub(super) fn validate(&self) -> Result {
        let invalid = |why: String| Err(Error::new(ErrorKind::InvalidInput, why).during("commit", &"the transaction"));
        if self.checks.len().max(self.changes.len()) > TRANSACTION_STEPS_MAX {
            let limit = TRANSACTION_STEPS_MAX;
            return invalid(format!("it has more than {limit} checks or changes; rename a whole directory instead"));
        }
        if self.contents().map(Bytes::len).sum::<usize>() > TRANSACTION_BYTES_MAX {
            return invalid(format!(
                "it writes more than {TRANSACTION_BYTES_MAX} bytes; copy the files first, and rename them"
            ));
        }
        match self.find_change_below_rename() {
            Some((path, above)) => invalid(format!("{path} is changed after {above} is renamed; change it before")),
            None => Ok(()),
        }
    }

    /// Find a changed path below the source or the target of an earlier rename. Returns that path, and the source or
    /// target.
    ///
    /// Suppose that a transaction renames `/new` to `/app`, and then writes `/app/x`. All directories are looked up
    /// before the first change, so the write would go to the former `/app`.
    fn find_change_below_rename(&self) -> Option<(TreePath, TreePath)> {
        // Invalid paths are reported when they are looked up.
        let parse = |path: &Path| TreePath::new(path.as_os_str().as_bytes()).ok();
        let mut renamed: Vec<TreePath> = Vec::new();
        for (path, change) in &self.changes {
            let mut paths = Vec::from_iter(parse(path));
            if let Change::RenameTo(to) = change {
                paths.extend(parse(to));
            }
            for path in &paths {
                if let Some(above) = renamed.iter().find(|above| is_below(path, above)) {
                    return Some((path.clone(), above.clone()));
                }
            }
            if matches!(change, Change::RenameTo(_)) {
                renamed.extend(paths);
            }
        }
        None
    }

    /// Positions count the checks first, and then the changes.
    fn refused(&self, position: usize, why: Refusal) -> Error {
        let error = match (self.checks.get(position), why) {
            (Some((path, Condition::Version(wanted))), Refusal::VersionMismatch { current: LogIndex(current) }) => {
                let why = match (wanted, current) {
                    (0, _) => format!("exists with version {current}, and version 0 requires that it does not"),
                    (_, 0) => format!("does not exist, and version {wanted} was expected"),
                    _ => format!("has version {current}, not {wanted}"),
                };
                Error::new(ErrorKind::VersionMismatch { current }, format!("{} {why}", shown(path)))
            }
            (Some((path, Condition::Token(token))), _) => {
                Error::new(ErrorKind::LockLost, format!("{} has no exclusive lock with token {token}", shown(path)))
            }
            (_, why) => return self.refused_change(position, why),
        };
        error.and("nothing was changed").during("commit", &"the transaction")
    }

    fn refused_change(&self, position: usize, why: Refusal) -> Error {
        let error = Error::from(Failure::from(why.clone())).and("nothing was changed");
        let change = position.checked_sub(self.checks.len()).and_then(|position| self.changes.get(position));
        match change {
            Some((from, Change::RenameTo(to))) => {
                let error = Error::of_rename(why.into()).and("nothing was changed");
                error.during("move", &format!("{} to {}", shown(from), shown(to)))
            }
            // The refusal's own text says neither which kinds of file cannot be written, nor what to do.
            Some((path, Change::Write { .. })) if error.kind() == ErrorKind::WrongKind => {
                let why = "is a symbolic link or a special file; name a regular file; nothing was changed";
                Error::new(ErrorKind::WrongKind, why).during("write", &shown(path))
            }
            Some((path, change)) => error.during(change.action(), &shown(path)),
            None => error,
        }
    }
}

fn is_below(path: &TreePath, directory: &TreePath) -> bool {
    path_below(path.as_bytes(), directory.as_bytes()).is_some_and(|rest| !rest.is_empty())
}

fn shown(path: &Path) -> String {
    printable(path.as_os_str().as_bytes())
}

impl Change {
    /// The verb for this change in errors.
    fn action(&self) -> &'static str {
        match self {
            Change::Write { .. } => "write",
            Change::RenameTo(_) => "move",
            Change::Remove => "remove",
        }
    }
}

impl Client {
    /// Make all changes of a transaction in one step, or none. It may have 128 checks and 128 changes, and write 1 GiB.
    ///
    /// A check that fails is [`ErrorKind::VersionMismatch`] or [`ErrorKind::LockLost`]. The error names the file.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// use keelfs_client::Transaction;
    ///
    /// let version = client.write("/stock", "10").await?;
    /// let sale = Transaction::new().if_version("/stock", version).write("/stock", "9").write("/sold", "1");
    /// client.commit(&sale).await?;
    /// assert_eq!(client.read("/sold").await?.bytes, b"1");
    /// # Ok(()) }) }
    /// ```
    pub async fn commit(&self, transaction: &Transaction) -> Result<Committed> {
        transaction.validate()?;
        let sender = self.sender().await.map_err(|failure| Error::call("commit", &"the transaction", &failure))?;
        self.commit_as(sender, transaction).await
    }

    /// Commit a validated transaction in the session of this sender, or not at all. A lock passes its own session, so
    /// that the files that it publishes end with the lock.
    pub(super) async fn commit_as(&self, sender: Sender, transaction: &Transaction) -> Result<Committed> {
        let checks = try_join_all(transaction.checks.iter().map(|(path, condition)| self.to_check(path, *condition)));
        let steps = try_join_all(transaction.changes.iter().map(|(path, change)| self.to_step(path, change)));
        let (checks, steps) = tokio::try_join!(checks, steps)?;

        // `Proxy::transact` fills in `spares`, and the `pieces` of each `Step::Write`.
        let resolved = keelfs_fs::Transaction { checks, steps, spares: Vec::new() };
        let contents = transaction.contents().cloned().collect();

        let error = match Box::pin(self.proxy.transact(sender, resolved, contents)).await {
            Ok(Reply::Committed { index, versions }) => {
                return Ok(Committed { index: index.0, versions: versions.iter().map(|version| version.0).collect() });
            }
            Ok(Reply::Aborted { position, why }) => return Err(transaction.refused(position as usize, why)),
            // The changed files get the log indexes of the uploads as their versions, and a version must never fall. So
            // an attempt fails if others change these files after the uploads. The proxy has retried until the timeout.
            Err(Failure::Refused(Refusal::Raced)) => {
                Error::new(ErrorKind::Changed, "others changed its files during each attempt; nothing was changed")
            }
            // The node's response was unexpected or unreadable.
            Ok(_) | Err(Failure::Damaged(_)) => Failure::Unknown.into(),
            Err(failure) => self.name_old_nodes(failure.into()).await,
        };
        Err(error.during("commit", &"the transaction"))
    }

    async fn to_check(&self, path: &Path, condition: Condition) -> Result<Check> {
        let at = self.location(path, "check").await?;
        Ok(match condition {
            Condition::Version(version) => Check::Version { at, version: LogIndex(version) },
            Condition::Token(token) => Check::Token { at, token },
        })
    }

    async fn to_step(&self, path: &Path, change: &Change) -> Result<Step> {
        let at = self.location(path, change.action()).await?;
        Ok(match *change {
            Change::Write { mode, is_ephemeral, .. } => {
                let mode = self.mode_in(at.parent, mode).await;
                let mode = mode.map_err(|failure| Error::call("write", &shown(path), &failure))?;
                Step::Write { at, pieces: Vec::new(), mode, is_ephemeral }
            }
            Change::RenameTo(ref to) => Step::Rename { from: at, to: self.location(to, "create").await? },
            Change::Remove => Step::Remove { at },
        })
    }

    /// `action` is only the verb for an error.
    async fn location(&self, path: &Path, action: &str) -> Result<Location> {
        TreePath::with(path, action, |path| async move { self.locate(&path).await }).await
    }
}
