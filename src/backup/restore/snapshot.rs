//! Restores a file or a directory from a snapshot. The new inodes share the snapshot's data, so nothing is uploaded.
//!
//! The *source* is the file or directory in the snapshot, and the *target* is the path in the live tree that gets the
//! copy. If the target is in use, the user chooses what happens ([`Existing`]): the restore is refused, or replaces
//! what is there, or keeps it and adds only the *missing* names.
//!
//! [`Snapshot::prepare_restore`] makes all checks, and changes nothing. [`Restore::run`] then builds the copy under a
//! hidden name, and puts it in place with one log entry. For example, the restore of the file `/notes` creates
//! `/.keelfs-copy-…`, gives it the data and the attributes of the old file, and renames it. A directory is built like
//! the tree of an archive: [`Staging`] manages the hidden directory, and an [`Upload`] fills it.
//!
//! Decision: a restore makes new inodes, and never rolls the state back. So versions, inode numbers and fencing tokens
//! keep rising.

use super::databases::Databases;
use super::effects::{ChangeDetector, Effect, EffectKind, PathMap, RestoredName, list, of_replacement};
use super::journals::{JournalNames, Journals};
use super::missing::{Missing, Target};
use super::staging::{Observer, Plan, Staging};
use super::steps::StepSender;
use super::tasks::{Failed, shortened};
use super::upload::{SavedAttributes, Top, Upload};
use crate::backup::save::in_task;
use crate::client::{Client, Error, ErrorKind, Existing, OptionNames, RestoreOptions, Result, Snapshot, TreePath};
use crate::fs::*;
use crate::proxy::{Failure, ask};
use crate::text::printable;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Inodes whose attributes are read ahead.
const INODES_AHEAD: usize = 64;
/// A restore of the missing names leaves out those that would damage a database. Warnings list at most so many of them.
const LEFT_OUT_SHOWN_MAX: usize = 10;

/// The names of the restore's options in errors and warnings, for a program that uses the library.
const METHODS: OptionNames =
    OptionNames { to: "RestoreOptions::to", missing: "RestoreOptions::missing", replace: "RestoreOptions::replace" };

/// The observer for a program that uses the library: it never interrupts, and logs the warnings.
struct Unattended;

impl Observer for Unattended {
    async fn interrupted(&mut self) {
        std::future::pending().await
    }

    fn warn(text: &str) {
        tracing::warn!("{text}");
    }
}

/// A restore that has passed its checks, and has changed nothing yet.
pub struct Restore {
    /// A client that acts as root, and resolves paths in the live tree. It can read the snapshot too, by inode: the
    /// number of an inode says to which snapshot it belongs, if to any.
    live: Client,
    /// Names the source and its snapshot in messages.
    origin: String,
    /// The target.
    to: TreePath,
    /// The file or directory in the snapshot.
    source: Attributes,
    /// What is at the target now.
    found: Option<Attributes>,
    existing: Existing,
    /// All names at and below the source.
    names: PathMap<Attributes>,
    /// How a directory is put in place. `None`: the source is no directory, or the target is a file that is kept.
    plan: Option<Plan>,
    /// If only the missing names are restored: which names these are.
    pub missing: Option<Missing>,
    /// If the source is a database file: its journal in the snapshot, such as `app.db-wal`. The journal is not restored
    /// with the file, so the user gets a warning.
    journal: Option<TreePath>,
    /// A program that has a replaced or deleted file open does not see the restored one. This filter selects such
    /// files, so that the caller can ask which mounts still use them, and warn the user.
    pub deleted_files_filter: DeletedFilesFilter,
}

impl Snapshot {
    /// Put a file or a directory of this snapshot into the live tree, and return the number of its names. It appears in
    /// one step, and no data is copied. If the future is dropped, a hidden name that begins with `.keelfs-` may be
    /// left.
    ///
    /// An old journal is never put beside its database, nor an old database beside a newer journal. That is an error,
    /// or with [`RestoreOptions::missing`], the file is left out. Replacing the files of a running database is an
    /// error too, except with [`RestoreOptions::force`].
    pub async fn restore(&self, path: impl AsRef<Path>, options: RestoreOptions) -> Result<u64> {
        let from = parse_path(path.as_ref())?;
        let to = parse_path(options.to.as_deref().unwrap_or(path.as_ref()))?;
        let existing = Existing::of(options.replace, options.missing);
        let restore = Box::pin(self.prepare_restore(&from, &to, existing, &METHODS)).await?;
        if existing == Existing::Replace && !options.force {
            let databases = Box::pin(Databases::at(&restore.live, &to)).await?;
            databases.check(&to, "RestoreOptions::force")?;
        }
        for warning in restore.warnings(&METHODS) {
            Unattended::warn(&warning);
        }
        Box::pin(restore.run(options.force, &mut Unattended, |_| ())).await
    }

    /// Check whether the path `from` of this snapshot can be restored to `to`, and list its names.
    pub(crate) async fn prepare_restore(
        &self,
        from: &TreePath,
        to: &TreePath,
        existing: Existing,
        options: &OptionNames,
    ) -> Result<Restore> {
        let failed = |error: Error| error.during("restore", to);
        // The snapshot's client resolves paths from the top of the snapshot. This copy resolves them in the live tree.
        let mut live = self.client.as_root();
        live.root = Ino::ROOT;
        let origin = format!("{from} of the snapshot '{}'", self.name());
        let unreadable = |failure| Error::call("restore", &origin, &failure);
        let source = self.client.resolve(from).await.map_err(unreadable)?;
        check_parent_exists(&live, to).await.map_err(failed)?;
        let found = live.find(to).await.map_err(|failure| failed(failure.into()))?;

        // If the source returns to its former path, the live files there descend from those in the snapshot, and the
        // snapshot's index tells which of them have changed since. At another path, the live files are unrelated.
        let is_return = from == to;
        let since = is_return.then_some(self.entry.index);

        // If only missing names are restored, whatever is at the target stays. If that is no directory, no names can be
        // added below it, so even a source that is a directory needs no plan.
        let keeps_file = existing == Existing::Keep && found.is_some_and(|found| found.kind != FileKind::Directory);
        let mut plan = None;
        if source.kind == FileKind::Directory && !keeps_file {
            // Like a backup, a snapshot records the quota and the expiry of the source, so the target gets both.
            let is_like_backup = true;
            plan = Some(Plan::new(&live, to, is_like_backup).await?);
        }

        // A restore of the missing names needs none of these checks. It replaces nothing, and it leaves out the names
        // that would damage a database, instead of failing.
        if existing != Existing::Keep {
            match &plan {
                Some(plan) => check_directory(plan, from, to, existing, options).map_err(failed)?,
                None => check_file(&live, source, found, from, to, existing, options).await.map_err(failed)?,
            }
            check_journals(&live, source, to, since, options).await.map_err(failed)?;
        }

        let mut journal = None;
        if source.kind == FileKind::File {
            let of_any_age = LogIndex(0);
            journal = Journals::new(&self.client).journal_of(from, of_any_age).await.map_err(unreadable)?;
        }
        // This lists the snapshot: `live` can read it too, because the snapshot's inodes have numbers of their own.
        let names = list(&live, Some(source)).await.map_err(unreadable)?;
        let mut missing = None;
        if existing == Existing::Keep {
            let target = Target { client: &live, path: to, found, since };
            missing = Some(Missing::of(&names, target).await.map_err(failed)?);
        }

        // Programs may still use what is at the target now, or the inode that the source had in the live tree. `within`
        // selects an inode with everything that is or was below it.
        let mut deleted_files_filter =
            plan.as_ref().map(|plan| plan.deleted_files_filter(is_return)).unwrap_or_default();
        if let Some(found) = found {
            deleted_files_filter.within.push(found.ino);
        }
        if is_return {
            deleted_files_filter.within.push(source.ino.live());
        }
        Ok(Restore {
            live,
            origin,
            to: to.clone(),
            source,
            found,
            existing,
            names,
            plan,
            missing,
            journal,
            deleted_files_filter,
        })
    }
}

impl Restore {
    /// What the user must know of the result.
    pub fn warnings(&self, options: &OptionNames) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(journal) = &self.journal
            && self.count() > 0
        {
            warnings.push(format!(
                "the snapshot also has the journal {journal}, without which this database may lack commits or be \
                 damaged: restore their whole directory, for example to a new path with {}",
                options.to
            ));
        }

        let Some(Missing { left_out, is_mixed, .. }) = &self.missing else { return warnings };
        let shown = left_out.iter().take(LEFT_OUT_SHOWN_MAX);
        warnings.extend(shown.map(|(path, why)| format!("{path} is left out: {why}")));
        if left_out.len() > LEFT_OUT_SHOWN_MAX {
            warnings.push(format!("{} more names are left out", left_out.len() - LEFT_OUT_SHOWN_MAX));
        }
        if !left_out.is_empty() {
            warnings.push(format!(
                "to get an old database back, restore its whole directory: to a new path with {}, or with {}, which \
                 undoes all later changes in that directory",
                options.to, options.replace
            ));
        }
        if *is_mixed {
            warnings.push(format!(
                "{} has also changed in other ways since the snapshot, so old and new files are mixed there. That can \
                 confuse a database, a repository or a mail folder: restore only what was deleted",
                self.to
            ));
        }
        warnings
    }

    /// What [`Restore::run`] would change, sorted by path.
    pub async fn effects(&self) -> Result<Vec<Effect>> {
        if let Some(Missing { restored, .. }) = &self.missing {
            let appear = |(path, file): (&Vec<u8>, &Attributes)| Effect {
                path: self.to.join(path),
                kind: EffectKind::Appear,
                file: file.kind,
            };
            return Ok(restored.iter().map(appear).collect());
        }

        let failed = |error: Error| error.during("compare", &self.to);
        let live = list(&self.live, self.found).await.map_err(|failure| failed(failure.into()))?;
        let detector = ChangeDetector::of(&self.live, &self.source, self.found.as_ref()).await.map_err(failed)?;
        let restored = self.names.iter().map(|(path, source)| {
            let is_unchanged = live.get(path).is_some_and(|found| detector.is_unchanged(path, source, found));
            (path.clone(), RestoredName { kind: source.kind, is_unchanged })
        });
        Ok(of_replacement(&self.to, &live, &restored.collect()))
    }

    /// The number of the names that are restored.
    pub fn count(&self) -> u64 {
        self.restored_names().len() as u64
    }

    fn restored_names(&self) -> &PathMap<Attributes> {
        self.missing.as_ref().map_or(&self.names, |missing| &missing.restored)
    }

    /// Restore the names, and return [their number](Restore::count). With `is_forced`, a database that has started in
    /// the target meanwhile does not fail the restore. `progress` is called with the number of names so far.
    pub async fn run<O: Observer>(
        mut self,
        is_forced: bool,
        observer: &mut O,
        progress: impl FnMut(u64),
    ) -> Result<u64> {
        let count = self.count();
        let restored = match self.plan.take() {
            // Only the missing names were asked for, and none can come back.
            _ if count == 0 => Ok(()),
            Some(mut plan) => {
                plan.is_forced = is_forced;
                self.restore_directory(plan, observer, progress).await
            }
            None => self.restore_file().await.map_err(|error| error.during("restore", &self.to)),
        };
        let Err(error) = restored else { return Ok(count) };

        // If the missing names exceed a quota, the node's refusal does not say which one. Find it for the user.
        if let Some(missing) = &self.missing
            && error.kind() == ErrorKind::QuotaExceeded
            && let Some(full) = missing.full_quota(&self.live, &self.to).await
        {
            return Err(error.and(&format!("raise the quota of {full}")));
        }
        Err(error)
    }

    async fn restore_directory<O: Observer>(&self, plan: Plan, observer: &mut O, progress: impl FnMut(u64)) -> Result {
        let staging = Staging::create(&self.live, plan, self.existing, O::warn).await?;
        // To save useless work, the upload can stop as soon as it exceeds a quota. But that check assumes that the
        // uploaded tree becomes the whole content of the target, which is wrong if missing names are added to an
        // existing target.
        let checks_limits = self.missing.is_none() || self.found.is_none();
        let upload = staging.upload(checks_limits);
        let load = async { self.load(upload, progress).await.map_err(|error| error.in_archive(&self.origin)) };
        Box::pin(staging.complete(load, observer)).await.map(drop)
    }

    /// Create the restored names below the hidden directory. Returns their number, and the attributes that the target
    /// gets later.
    ///
    /// If only the missing name `a/b` is restored, the upload creates `a` too, with default attributes. That does no
    /// harm, because the live directory `a` keeps its own attributes when `b` is added to it.
    async fn load(&self, mut upload: Upload, mut progress: impl FnMut(u64)) -> Result<(u64, Top), Failed> {
        let names = self.restored_names();
        let sources: Vec<Attributes> = names.values().copied().collect();
        let client = self.live.clone();
        let reads = stream::iter(sources).map(move |source| in_task(describe(client.clone(), source)));
        let mut descriptions = reads.buffered(INODES_AHEAD);

        // The first name of each file that has several. The other names become links to it.
        let mut first_names = HashMap::<Ino, &[u8]>::new();
        for (done, (path, source)) in (1..).zip(names) {
            let Some(description) = descriptions.next().await else { break };
            let (node, metadata) =
                description.map_err(|failure| Failed { path: shortened(path), why: failure.into() })?;
            match (self.live_link(source), first_names.get(&source.ino)) {
                (Some(ino), _) => upload.link_to_live(path, ino, source.allocated).await?,
                (None, Some(first)) => upload.link(path, first).await?,
                (None, None) => upload.share(path.clone(), *source, node, metadata).await?,
            }
            if source.kind != FileKind::Directory && source.nlink > 1 {
                first_names.entry(source.ino).or_insert(path);
            }
            progress(done);
        }
        upload.end_archive().await?;
        Ok((self.count(), upload.finish().await?))
    }

    /// A missing hard link whose file still exists comes back as a link to that file, instead of as a copy. Returns the
    /// live file, if this source is such a case.
    fn live_link(&self, source: &Attributes) -> Option<Ino> {
        self.missing.as_ref()?.links.get(&source.ino).copied()
    }

    /// Restore anything but a directory. The copy is built under a hidden name in the target's directory, and is then
    /// renamed, as an editor saves a file.
    async fn restore_file(&self) -> Result {
        if self.target_equals_source().await? {
            return Ok(());
        }
        // The restore steps below need no newer format than snapshots do, so a cluster with a snapshot knows them.
        let steps = StepSender { client: self.live.clone(), has_restore_steps: true };
        let Location { parent: directory, name: to } = self.live.locate(&self.to).await?;
        if let Some(ino) = self.live_link(&self.source) {
            return Ok(steps.submit(Command::Link { ino, parent: directory, name: to }).await?);
        }

        let (node, metadata) = describe(self.live.clone(), self.source).await?;
        let name = format!(".keelfs-copy-{}", uuid::Uuid::new_v4().simple());
        let name = Name::new(name.as_bytes()).map_err(|why| Error::other(why.to_string()))?;
        let hidden = Location { parent: directory, name: name.clone() };
        let made = steps.make(hidden.clone(), node, AttributeChanges::default(), Bytes::new()).await?;

        let fill_and_rename = async {
            // The restore steps call the hidden inode `inner`. They rename it from `name` to `to`, within `directory`.
            let inner = made.ino;
            steps.disinherit(&made).await?;
            steps.share(&self.source, inner).await?;
            metadata.apply(&steps, inner).await?;
            let step = if self.existing == Existing::Replace {
                RestoreStep::Replace { directory, name, inner, to }
            } else {
                RestoreStep::Rename { directory, name, inner, to }
            };
            steps.submit(Command::Restore(step)).await
        };
        let Err(failure) = fill_and_rename.await else { return Ok(()) };
        // If the removal fails too, the first error matters more.
        let _ = steps.unlink(hidden).await;
        Err(failure.into())
    }

    /// Whether the file at the target equals the source already.
    async fn target_equals_source(&self) -> Result<bool> {
        let Some(found) = &self.found else { return Ok(false) };
        if found.size != self.source.size || found.mtime != self.source.mtime {
            return Ok(false);
        }
        let detector = ChangeDetector::of(&self.live, &self.source, Some(found)).await?;
        // The detector takes paths from the top of the compared trees, and this file is the top.
        let top_path = b"";
        Ok(detector.is_unchanged(top_path, &self.source, found))
    }
}

fn parse_path(path: &Path) -> Result<TreePath> {
    TreePath::new(path.as_os_str().as_bytes()).map_err(|error| error.during("restore", &path.display()))
}

/// Fail if the directory above the target is known to be missing. This only gives a better message: if the lookup
/// itself fails, that is left to the caller's lookup of the target.
async fn check_parent_exists(live: &Client, to: &TreePath) -> Result {
    let Some((above, _)) = to.split() else { return Ok(()) };
    if let Ok(None) = live.find(&above).await {
        let why = format!("{above} does not exist; restore or create that directory");
        return Err(Error::new(ErrorKind::NotFound, why));
    }
    Ok(())
}

/// Check whether the directory `from` may be restored to `to`. An empty or absent target is always allowed.
fn check_directory(plan: &Plan, from: &TreePath, to: &TreePath, existing: Existing, options: &OptionNames) -> Result {
    let Some(first) = plan.old_names.first() else { return Ok(()) };
    // A user who restores `/app/data` to `/app` probably means "into `/app`", but would replace all of `/app`.
    let is_target_above_source = from != to && from.as_ref().starts_with(to);
    if is_target_above_source {
        let why = format!(
            "everything beside {from} would be deleted; {} names the copy itself, not its directory",
            options.to
        );
        return Err(Error::new(ErrorKind::AlreadyExists, why));
    }
    if existing == Existing::Refuse {
        return Err(taken(&format!("it is not empty, it contains {}", printable(first.as_bytes())), options));
    }
    Ok(())
}

/// Check whether a source that is no directory may replace what was `found` at the target.
async fn check_file(
    live: &Client,
    source: Attributes,
    found: Option<Attributes>,
    from: &TreePath,
    to: &TreePath,
    existing: Existing,
    options: &OptionNames,
) -> Result {
    match found.map(|old| old.kind) {
        Some(FileKind::Directory) => {
            let why = format!(
                "it is a directory, and that of the snapshot is none; give the new path of the file with {}",
                options.to
            );
            Err(Error::new(ErrorKind::IsADirectory, why))
        }
        Some(_) if existing == Existing::Refuse => Err(taken("it exists", options)),
        Some(FileKind::File) if source.kind == FileKind::Symlink => check_link_over_file(live, source, from, to).await,
        _ => Ok(()),
    }
}

/// Refuse to put an old database beside a newer journal, or an old journal beside its database.
///
/// `since` is the index of the snapshot if the source returns to its former path. A journal counts as newer if it was
/// written after that index. Without `since`, every journal that has data counts as newer.
async fn check_journals(
    live: &Client,
    source: Attributes,
    to: &TreePath,
    since: Option<LogIndex>,
    options: &OptionNames,
) -> Result {
    let mut journals = Journals::new(live);
    // Some databases are directories. No source of any kind may go to or below their journal, such as `pg_wal`.
    // `Certain` ignores names such as `wal`, which may be ordinary directories.
    let mut conflict = journals.conflict_of_directory(to, JournalNames::Certain).await?;
    // Other databases are one file, with a journal such as `app.db-wal` beside it.
    if conflict.is_none() && source.kind == FileKind::File {
        conflict = journals.conflict_of_file(to, since.unwrap_or(LogIndex(0))).await?;
    }
    let Some(conflict) = conflict else { return Ok(()) };
    Err(Error::other(format!(
        "{conflict}. Restore the whole directory of the database with {}, which undoes all later changes in that \
         directory. If this is no database, choose another name with {}",
        options.replace, options.to
    )))
}

/// The error for a target that is in use, with the options that would help.
fn taken(why: &str, OptionNames { to, missing, replace }: &OptionNames) -> Error {
    Error::new(
        ErrorKind::AlreadyExists,
        format!("{why}; name a new path with {to}, keep what is there with {missing}, or delete it with {replace}"),
    )
}

/// Refuse to replace a file with a symbolic link that may lead to this very file, because that would destroy the file.
async fn check_link_over_file(live: &Client, link: Attributes, from: &TreePath, to: &TreePath) -> Result {
    let link_target = live.ask(ask::read_link(link.ino)).await?;
    let may_lead_there = if link_target.starts_with(b"/") {
        // An absolute link cannot be followed, because it is unknown where the tree is mounted. At its former path, the
        // link is only put back as it was. At any other path, assume the worst.
        from != to
    } else {
        let (directory, _) = to.parent_and_name()?;
        match live.follow_from(directory, &link_target).await {
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            real => real.is_ok_and(|real| real == *to),
        }
    };
    if !may_lead_there {
        return Ok(());
    }
    let why = format!(
        "the snapshot has a symbolic link to {}, which may be this very file; restore the target of the link",
        printable(&link_target)
    );
    Err(Error::new(ErrorKind::WrongKind, why))
}

/// What a copy of an inode needs, beside its data.
async fn describe(client: Client, source: Attributes) -> Result<(NewNode, SavedAttributes), Failure> {
    let Attributes { ino, kind, mode, uid, gid, rdev, size, atime, mtime, .. } = source;
    let node = match kind {
        FileKind::File => NewNode::File,
        FileKind::Directory => NewNode::Directory,
        FileKind::Symlink => NewNode::Symlink { target: client.ask(ask::read_link(ino)).await? },
        FileKind::Fifo => NewNode::Fifo,
        FileKind::Socket => NewNode::Socket,
        FileKind::CharDevice => NewNode::CharDevice { rdev },
        FileKind::BlockDevice => NewNode::BlockDevice { rdev },
    };
    let changes = AttributeChanges {
        mode: Some(mode),
        uid: Some(uid),
        gid: Some(gid),
        size: if kind == FileKind::File { Some(size) } else { None },
        atime: Some(TimeChange::To(atime)),
        mtime: Some(TimeChange::To(mtime)),
    };
    Ok((node, SavedAttributes { changes, xattrs: client.ask(ask::details(ino)).await?.xattrs }))
}
