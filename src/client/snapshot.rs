//! Takes, lists, reads and deletes snapshots.
//!
//! The files of a snapshot have inode numbers of their own, so the ordinary queries can read them. A [`Snapshot`] is
//! therefore only a client whose paths begin at the snapshot's root. [`Snapshot::restore`] is in
//! `restore/snapshot/library.rs`.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::metadata::{DirEntry, Metadata, system_time};
use super::path::TreePath;
use super::read::{Contents, Reader};
use bytes::Bytes;
use futures_util::future::try_join_all;
use keelfs_base::limits::{NAME_BYTES_MAX, SNAPSHOTS_MAX};
use keelfs_base::text::{printable, size};
use keelfs_fs::{
    Answer, Command, Ino, LogIndex, Name, Refusal, Reply, Shortage, SnapshotCommand, SnapshotEntry, SnapshotSize,
    Verdict, is_snapshot_name,
};
use keelfs_proxy::Failure;
use keelfs_proxy::ask::{self, Ask, Within};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The whole tree as it was at one entry of the log, without the ephemeral files.
///
/// It never changes. Once it is deleted, its methods fail with [`ErrorKind::NotFound`].
#[derive(Clone, Debug)]
pub struct Snapshot {
    #[doc(hidden)]
    pub entry: SnapshotEntry,
    #[doc(hidden)]
    pub client: Client,
}

/// The space that a snapshot takes. It counts the snapshot's data that neither a newer snapshot nor the live tree has.
/// Older snapshots may share these data, so deleting the snapshot may free less.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SnapshotUsage {
    /// The snapshot.
    pub snapshot: Snapshot,
    /// The bytes on the disk of each node.
    pub disk_bytes: u64,
    /// The bytes in the memory of each node, as an upper estimate. [The limit](Client::snapshot_memory_limit) applies
    /// to the sum of these estimates.
    pub memory_bytes: u64,
}

/// One version of a file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FileVersion {
    /// The metadata in the newest tree that has this version.
    pub metadata: Metadata,
    /// The snapshots that have it, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The live tree has it.
    pub is_current: bool,
}

/// How [`Snapshot::restore`] works.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct RestoreOptions {
    #[doc(hidden)]
    pub to: Option<PathBuf>,
    #[doc(hidden)]
    pub replace: bool,
    #[doc(hidden)]
    pub missing: bool,
    #[doc(hidden)]
    pub force: bool,
    #[doc(hidden)]
    pub delete_expiring: bool,
    #[doc(hidden)]
    pub no_expiry: bool,
}

/// What a restore does if something exists at the path to which it restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Fail, unless the path is free or an empty directory.
    Refuse,
    /// Delete what is there.
    Replace,
    /// Keep what is there, and add only the missing names.
    Keep,
}

/// The names of a restore's options, for the advice in errors. They are flags for the command line, and methods for the
/// library.
pub struct OptionNames {
    pub to: &'static str,
    pub missing: &'static str,
    pub replace: &'static str,
    pub no_expiry: &'static str,
}

impl Existing {
    pub fn of(replace: bool, missing: bool) -> Existing {
        match (replace, missing) {
            (_, true) => Existing::Keep,
            (true, false) => Existing::Replace,
            (false, false) => Existing::Refuse,
        }
    }
}

impl RestoreOptions {
    /// Restore to the same path, which must be free or an empty directory.
    pub fn new() -> RestoreOptions {
        RestoreOptions::default()
    }

    /// Restore to another path.
    pub fn to(self, path: impl Into<PathBuf>) -> RestoreOptions {
        RestoreOptions { to: Some(path.into()), ..self }
    }

    /// Whether to delete what is at the path now.
    pub fn replace(self, replace: bool) -> RestoreOptions {
        RestoreOptions { replace, ..self }
    }

    /// Whether to replace files even if programs use them. These programs then lose their locks and their writes, and a
    /// database can damage the restored files.
    pub fn force(self, force: bool) -> RestoreOptions {
        RestoreOptions { force, ..self }
    }

    /// Whether to restore the files without any expiry, so that those stay too whose time has passed.
    pub fn no_expiry(self, no_expiry: bool) -> RestoreOptions {
        RestoreOptions { no_expiry, ..self }
    }

    /// Whether a rollback may delete the files whose expiry in the snapshot has passed, and those that the snapshot
    /// has omitted: ephemeral files, and for a snapshot from before 0.13.0 also expiring files.
    pub fn delete_expiring(self, delete_expiring: bool) -> RestoreOptions {
        RestoreOptions { delete_expiring, ..self }
    }

    /// Whether to put back only the names that are missing. Then nothing is replaced.
    pub fn missing(self, missing: bool) -> RestoreOptions {
        RestoreOptions { missing, ..self }
    }
}

impl Client {
    /// Take a snapshot of the whole tree, and return its [index](Snapshot::index). The snapshot has all changes that
    /// have completed on any mount. Only for root, with a certificate that is not *scoped* (limited to one directory,
    /// or to reading).
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// # if !rustix::process::geteuid().is_root() {
    /// #     skip("only root can take snapshots");
    /// #     return Ok(());
    /// # }
    /// use keelfs_client::RestoreOptions;
    ///
    /// client.write("/notes", "important").await?;
    /// client.create_snapshot("monday").await?;
    /// client.remove_file("/notes").await?;
    ///
    /// let monday = client.snapshot("monday").await?;
    /// monday.restore("/notes", RestoreOptions::new()).await?;
    /// assert_eq!(client.read("/notes").await?.bytes, b"important");
    /// # Ok(()) }) }
    /// ```
    pub async fn create_snapshot(&self, name: &str) -> Result<u64> {
        // The leader fills in the verdict.
        let create = |name| SnapshotCommand::Create { name, verdict: Verdict::default() };
        let command = checked_name(name, NAME_BYTES_MAX).map(create);
        let reply = self
            .submit_snapshot_command(command)
            .await
            .map_err(|error| error.during("create the snapshot", &quoted(name)))?;
        let LogIndex(index) = ask::typed(reply)?;
        Ok(index)
    }

    /// Delete a snapshot. Only for root, with a certificate that is not scoped.
    pub async fn delete_snapshot(&self, name: &str) -> Result {
        let command = checked_name(name, NAME_BYTES_MAX).map(|name| SnapshotCommand::Delete { name });
        self.submit_snapshot_command(command)
            .await
            .map(drop)
            .map_err(|error| error.during("delete the snapshot", &quoted(name)))
    }

    /// All snapshots, oldest first. A certificate that is scoped to a directory gets those which have that directory.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>> {
        // With one inode for both, the query lists all snapshots that have that inode. For a scoped certificate, the
        // node translates `Ino::ROOT` to the certificate's directory.
        let directory = Ino::ROOT;
        let within = Ino::ROOT;
        let entries = self.ask_about_snapshots(ask::snapshots(directory, within)).await?;
        let open = |entry: SnapshotEntry| {
            let mut client = self.clone();
            client.root = entry.directory.ino;
            Snapshot { entry, client }
        };
        Ok(entries.into_iter().map(open).collect())
    }

    /// The snapshot with this name.
    pub async fn snapshot(&self, name: &str) -> Result<Snapshot> {
        let found = self.snapshots().await?.into_iter().find(|snapshot| snapshot.name() == name);
        found.ok_or_else(|| unknown_name("list").during("read the snapshot", &quoted(name)))
    }

    /// All snapshots with the space that they take, oldest first. Not for a certificate that is scoped to a directory.
    pub async fn snapshot_usage(&self) -> Result<Vec<SnapshotUsage>> {
        let all = self.snapshots().await?;
        let sizes = self.ask_about_snapshots(ask::snapshot_sizes()).await?;
        // A snapshot that was deleted between the two queries has no size, and is left out.
        let usage = |snapshot: Snapshot| {
            let SnapshotSize { disk_bytes, memory_bytes } = *sizes.get(&snapshot.entry.index)?;
            Some(SnapshotUsage { snapshot, disk_bytes, memory_bytes })
        };
        Ok(all.into_iter().filter_map(usage).collect())
    }

    /// How much memory all snapshots together may take in each node, in bytes.
    pub async fn snapshot_memory_limit(&self) -> Result<u64> {
        Ok(self.ask_about_snapshots(ask::snapshot_settings()).await?.memory_bytes_max)
    }

    /// Change the [memory limit](Client::snapshot_memory_limit), from the next snapshot on. Only for root, with a
    /// certificate that is not scoped.
    pub async fn set_snapshot_memory_limit(&self, bytes: u64) -> Result {
        let set = self.submit_snapshot_command(Ok(SnapshotCommand::SetMemoryLimit { bytes })).await;
        set.map(drop).map_err(|error| error.during("set", &"the limit of snapshots"))
    }

    /// The versions that a path has in the snapshots and now, oldest first.
    pub async fn history(&self, path: impl AsRef<Path>) -> Result<Vec<FileVersion>> {
        let follows_links = false;
        self.versions(path.as_ref(), follows_links).await
    }

    /// As [`Client::history`], and optionally through symbolic links, which may lead elsewhere in each tree.
    #[doc(hidden)]
    pub async fn versions(&self, path: &Path, follows_links: bool) -> Result<Vec<FileVersion>> {
        TreePath::with(path, "list the versions of", |path| async move {
            let snapshots = self.snapshots().await?;
            let mut lookups: Vec<_> =
                snapshots.iter().map(|snapshot| snapshot.client.version_at(&path, follows_links)).collect();
            lookups.push(self.version_at(&path, follows_links));
            let versions = group_versions(try_join_all(lookups).await?, &snapshots);
            if versions.is_empty() {
                return Err(Error::new(ErrorKind::NotFound, "neither the tree nor a snapshot has this path"));
            }
            Ok(versions)
        })
        .await
    }

    async fn version_at(&self, path: &TreePath, follows_links: bool) -> Result<Option<Metadata>> {
        let mut real = path.clone();
        if follows_links {
            match self.target_or_link(path).await {
                Ok(target) => real = target,
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                // The links lead nowhere in this tree, so the path counts as it is.
                Err(_) => {}
            }
        }
        match self.resolve(&real).await {
            // This tree lacks the path, or the tree is a snapshot that has just been deleted.
            Err(Failure::Refused(_)) => Ok(None),
            found => Ok(Some(Metadata(found?))),
        }
    }

    /// A warning and advice for the user, if a real, empty directory `.snapshots` hides the one that mounts simulate.
    /// That can happen by accident: if a program changes the simulated directory, as with `chmod`, the mount makes a
    /// real directory in its place.
    #[doc(hidden)]
    pub async fn hidden_snapshots(&self) -> Option<(String, &'static str)> {
        let path = self.ask(ask::hidden_snapshots()).await.ok()?;
        let advice = "remove it with rmdir. To open snapshots to other users, mount with snapshots=all";
        Some((format!("the empty directory {} hides the snapshots there", printable(&path)), advice))
    }

    /// A remark for the error that the disks are full. It recommends no snapshot to delete, because the sizes do not
    /// tell which snapshots share the data.
    #[doc(hidden)]
    pub async fn space_in_snapshots(&self) -> Option<String> {
        let all = self.snapshot_usage().await.ok()?;
        let bytes: u64 = all.iter().map(|usage| usage.disk_bytes).sum();
        (bytes > 0)
            .then(|| format!("snapshots keep {} of deleted data; if this lasts, see `keelfs status`", size(bytes)))
    }

    pub(super) async fn ask_about_snapshots<T: Within<Answer>>(&self, ask: Ask<T>) -> Result<T> {
        let error = match self.ask(ask).await {
            Ok(answer) => return Ok(answer),
            Err(failure @ Failure::Refused(Refusal::NotPermitted)) => {
                Error::from(failure).and("use a certificate for the whole tree")
            }
            Err(failure) => self.name_old_nodes(failure.into()).await,
        };
        Err(error.during("ask about", &"snapshots"))
    }

    /// An error in `command` is passed through, so that the caller can add "cannot …" to invalid arguments and to
    /// refusals in one place.
    pub(super) async fn submit_snapshot_command(&self, command: Result<SnapshotCommand>) -> Result<Reply> {
        let command = command?;
        let is_schedule = matches!(command, SnapshotCommand::Schedule { .. } | SnapshotCommand::Unschedule { .. });
        let refusal = match self.submit(Command::Snapshot(command), Bytes::new()).await {
            Err(Failure::Refused(refusal)) => refusal,
            other => return Ok(other?),
        };
        let error = Error::from(Failure::from(refusal.clone()));
        Err(match refusal {
            Refusal::NoSuchName => {
                let listing_subcommand = if is_schedule { "schedule" } else { "list" };
                unknown_name(listing_subcommand)
            }
            Refusal::NameTaken => error.and("choose another one, or delete that snapshot"),
            Refusal::NotPermitted => error.and("only root may do this, with a certificate that is not scoped"),
            Refusal::NoSnapshot(Shortage::Count) if is_schedule => {
                error.and(&format!("all schedules together may keep {SNAPSHOTS_MAX}: see `keelfs snapshot schedule`"))
            }
            Refusal::NoSnapshot(Shortage::Count) => error.and(&format!("the limit is {SNAPSHOTS_MAX}: delete one")),
            Refusal::NoSnapshot(Shortage::Memory) => {
                error.and("delete some (see `keelfs snapshot list`), or raise it with `keelfs snapshot limit`")
            }
            Refusal::NoSnapshot(Shortage::Disks) => {
                error.and(&self.space_in_snapshots().await.unwrap_or_else(|| "see `keelfs status`".into()))
            }
            _ => self.name_old_nodes(error).await,
        })
    }
}

impl Snapshot {
    /// Its name, as in `.snapshots`.
    pub fn name(&self) -> &str {
        text(&self.entry.name)
    }

    /// The index of the log entry that has created the snapshot. A [watcher](super::WatchOptions::since) can continue
    /// from there.
    pub fn index(&self) -> u64 {
        self.entry.index.0
    }

    /// When it was taken, by the leader's wall clock.
    pub fn time(&self) -> SystemTime {
        system_time(self.entry.time)
    }

    /// The schedule that has taken it, if any.
    pub fn schedule(&self) -> Option<&str> {
        self.entry.schedule.as_ref().map(text)
    }

    /// As [`Client::read`].
    pub async fn read(&self, path: impl AsRef<Path>) -> Result<Contents> {
        self.client.read(path).await
    }

    /// As [`Client::open`].
    pub async fn open(&self, path: impl AsRef<Path>) -> Result<Reader> {
        self.client.open(path).await
    }

    /// As [`Client::metadata`].
    pub async fn metadata(&self, path: impl AsRef<Path>) -> Result<Metadata> {
        self.client.metadata(path).await
    }

    /// As [`Client::read_dir`].
    pub async fn read_dir(&self, path: impl AsRef<Path>) -> Result<Vec<DirEntry>> {
        self.client.read_dir(path).await
    }
}

/// Make one [`FileVersion`] of each run of consecutive trees in which a path has the same version. `found` has an item
/// for each snapshot, and lastly one for the live tree.
fn group_versions(found: Vec<Option<Metadata>>, snapshots: &[Snapshot]) -> Vec<FileVersion> {
    let mut versions: Vec<FileVersion> = Vec::new();
    let mut previous_version = None;
    for (position, metadata) in found.into_iter().enumerate() {
        let Some(metadata) = metadata else {
            previous_version = None;
            continue;
        };

        let version = Some(metadata.version());
        let snapshot = snapshots.get(position).cloned();
        let is_live_tree = position == snapshots.len();
        match versions.last_mut() {
            Some(run) if version == previous_version => {
                run.metadata = metadata;
                run.snapshots.extend(snapshot);
                run.is_current = is_live_tree;
            }
            _ => versions.push(FileVersion { metadata, snapshots: Vec::from_iter(snapshot), is_current: is_live_tree }),
        }
        previous_version = version;
    }
    versions
}

pub(super) fn checked_name(name: &str, bytes_max: usize) -> Result<Name> {
    if let Ok(valid) = Name::new(name.as_bytes())
        && name.len() <= bytes_max
        && is_snapshot_name(&valid)
    {
        return Ok(valid);
    }
    let why = format!(
        "choose a file name of 1 to {bytes_max} bytes, without / \\ \" and control characters, without a - at its \
         start, and without spaces at its ends"
    );
    Err(Error::new(ErrorKind::InvalidInput, why))
}

/// The cluster refuses the name of a snapshot or a schedule unless it is UTF-8.
pub(super) fn text(name: &Name) -> &str {
    str::from_utf8(name.as_bytes()).unwrap_or_default()
}

pub(super) fn quoted(name: &str) -> String {
    format!("'{}'", printable(name.as_bytes()))
}

fn unknown_name(subcommand: &str) -> Error {
    Error::new(ErrorKind::NotFound, format!("there is none of this name; see `keelfs snapshot {subcommand}`"))
}
