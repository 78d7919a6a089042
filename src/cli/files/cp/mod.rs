//! `keelfs cp`: copies files and directories between this machine and the tree, and within the tree.
//!
//! A file appears under its name when it is complete, and contains a single version of its source. Several files are
//! copied at the same time, because each waits for the cluster. One file that cannot be copied does not stop the
//! others.
//!
//! The [`CopyTask`] of a directory yields a task for each entry. The newest task runs first, so only the entries of a
//! few directories wait in memory.

mod copier;
mod download;
mod item;
mod preserve;

use super::input::Input;
use crate::cli::args::CpArgs;
use crate::cli::args::copy_path::{CopyPath, Endpoint};
use crate::cli::output::Output;
use crate::cli::{find, paths};
use copier::Copier;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use item::{FileInfo, Links};
use keelfs_base::limits::within_open_files;
use keelfs_base::text::size;
use keelfs_client::{KnownDirectory, NewMode, WriteOptions};
use keelfs_fs::FileKind;
use keelfs_machine::console::{Progress, warn};
use keelfs_machine::error::{Context, Exit, ExitError, ExitResult};
use keelfs_node::signals::Signals;
use preserve::Preserved;
use serde_json::json;
use std::collections::HashMap;

/// How many files and directories are copied at the same time, if the limit of open files allows that.
const AT_ONCE: usize = 256;
/// Each of them may take two descriptors, and the connections need some too.
const OPEN_FILES_DIVISOR: usize = 4;
/// A file counts as one more for each so many bytes, up to [`WEIGHT_MAX`], so that large files fill neither the memory
/// nor a slow link.
const WEIGHT_BYTES: u64 = 16 << 10;
const WEIGHT_MAX: usize = AT_ONCE / 16;
/// After so many errors, the rest is not tried.
const ERRORS_MAX: usize = 100;

struct CopyTask {
    from: Endpoint,
    to: Endpoint,
    /// The attributes of `from`.
    item: FileInfo,
    /// Whether `to` is the target argument itself, and not a path below it. Only then is a symbolic link at `to`
    /// followed. A link below the target may have been created by this `cp`, and could lead a later file out of the
    /// target.
    is_named: bool,
    /// The inode of the directory into which the source argument is copied, if both are in the same tree. `cp -r :/a
    /// :/a/b` must not copy that directory into itself.
    top_target_ino: Option<u64>,
    /// The directory of `to`, if that is in the tree and was looked up.
    directory: Option<KnownDirectory>,
}

impl CopyTask {
    /// How much of [`AT_ONCE`] the task takes.
    fn weight(&self) -> usize {
        WEIGHT_MAX.min(1 + (self.item.size / WEIGHT_BYTES) as usize)
    }
}

/// A symbolic link counts as a file of 0 bytes.
enum TaskOutcome {
    File { bytes: u64 },
    Directory { entries: Vec<CopyTask>, preserved: Option<Preserved> },
}

#[derive(Default)]
struct Copied {
    files: u64,
    directories: u64,
    bytes: u64,
    errors: Vec<ExitError>,
    /// With `--preserve`: the copied directories, parents first. Their attributes are set at the end, because each new
    /// entry changes the time of its directory.
    unfinished_directories: Vec<(Endpoint, Preserved)>,
}

pub async fn cp(args: CpArgs, output: Output) -> ExitResult {
    let Some((target, sources)) = args.paths.split_last() else {
        return Err(ExitError::usage("what shall be copied?"));
    };
    let is_local = |path: &&CopyPath| matches!(path.endpoint, Endpoint::Local(_));
    if is_local(&target)
        && let Some(source) = sources.iter().find(is_local)
    {
        return Err(ExitError::usage(format!(
            "{} and {} are both on this machine: mark a path of the cluster with a colon, as in :/dir/name",
            source.endpoint, target.endpoint
        )));
    }

    let tree = find::cluster(&args.remote)?.tree().await?;
    let copier = Copier {
        tree: &tree,
        recursive: args.recursive,
        preserve: args.preserve,
        added_permissions: Default::default(),
    };
    let mut signals = Signals::listen()?;
    let mut copied = Copied::default();
    let result = tokio::select! {
        result = copier.copy_all(sources, target, &mut copied) => result,
        () = signals.next() => Err(ExitError::failed("interrupted: the files that were copied so far are complete")),
    };
    tree.close().await;

    let Copied { files, directories, bytes, mut errors, .. } = copied;
    if result.is_err() || errors.len() > 1 {
        for error in &errors {
            warn(&error.message);
        }
    }
    result?;
    match errors.len() {
        0 => {}
        1 => return Err(errors.remove(0)),
        count => return Err(ExitError::failed(format!("{count} files or directories were not copied"))),
    }
    if output.json {
        output.show(&json!({ "files": files, "directories": directories, "bytes": bytes }), String::new)
    } else {
        Ok(())
    }
}

fn no_directory(target: &CopyPath) -> ExitError {
    ExitError::new(Exit::NotFound, format!("cannot copy to {}: no such directory", target.endpoint))
}

fn same_name(source: &CopyPath, other: &Endpoint) -> ExitError {
    ExitError::failed(format!(
        "cannot copy both {} and {other}: they have the same name, so one would replace the other",
        source.endpoint
    ))
}

impl Copier<'_> {
    /// An error that concerns only one file goes into `copied`. A returned error ends the copy.
    async fn copy_all(&self, sources: &[CopyPath], target: &CopyPath, copied: &mut Copied) -> ExitResult {
        // `target.is_directory` says only that the argument is spelled as a directory.
        let into_directory = match self.stat(&target.endpoint, Links::Follow).await? {
            Some(found) if found.kind == FileKind::Directory => true,
            Some(_) if target.is_directory || sources.len() > 1 => {
                return Err(ExitError::failed(format!("cannot copy to {}: not a directory", target.endpoint)));
            }
            None if sources.len() > 1 => return Err(no_directory(target)),
            _ => false,
        };

        let mut tasks = Vec::new();
        let mut files_by_name = HashMap::new();
        // `tasks` is a stack.
        for source in sources.iter().rev() {
            // A source such as `dir/.` has no name. Its entries are copied directly into the target.
            let to = match &source.name {
                Some(name) if into_directory => target.endpoint.entry(name),
                _ => target.endpoint.clone(),
            };
            let is_named = !into_directory || source.name.is_none();
            let task = match self.first_task(source, to, is_named).await {
                Ok(task) => task,
                Err(error) => {
                    copied.errors.push(error);
                    continue;
                }
            };
            if task.item.kind != FileKind::Directory {
                if target.is_directory && !into_directory {
                    return Err(no_directory(target));
                }
                // As in cp(1), the copy of one file must not replace that of another. Directories with the same name
                // are merged, and one file may be named twice.
                let with_same_name = files_by_name.insert(&source.name, &source.endpoint);
                if let Some(other) = with_same_name.filter(|other| **other != source.endpoint) {
                    return Err(same_name(source, other));
                }
            }
            tasks.push(task);
        }
        self.run(tasks, copied).await?;

        while let Some((endpoint, preserved)) = copied.unfinished_directories.pop() {
            self.set_attributes(&endpoint, &preserved).await?;
        }
        self.remove_added_permissions()
            .context(|| format!("cannot set the modes of the directories in {}", target.endpoint))
    }

    /// The task for a source in the arguments. For a directory, this also creates `to`.
    async fn first_task(&self, source: &CopyPath, to: Endpoint, is_named: bool) -> ExitResult<CopyTask> {
        // As in cp(1), `--recursive` copies a symbolic link as a link, unless the argument ends with a slash.
        let links = if self.recursive && !source.is_directory { Links::Keep } else { Links::Follow };
        let from = match (&source.endpoint, &links) {
            (Endpoint::Tree(path), Links::Follow) => Endpoint::Tree(paths::followed(self.tree, "copy", path).await?),
            (Endpoint::Tree(path), Links::Keep) => {
                Endpoint::Tree(paths::followed_above(self.tree, "copy", path).await?)
            }
            (local, _) => local.clone(),
        };
        let found = self.stat(&from, links).await?;
        let mut item =
            found.ok_or_else(|| ExitError::new(Exit::NotFound, format!("cannot copy {from}: no such file")))?;
        match item.kind {
            FileKind::Directory if !self.recursive => {
                return Err(ExitError::failed(format!("cannot copy {from}: is a directory; use --recursive")));
            }
            FileKind::Directory => {}
            _ if source.is_directory => return Err(ExitError::failed(format!("cannot copy {from}: not a directory"))),
            // As with cp(1): what a pipe or a device delivers is the content.
            FileKind::Fifo | FileKind::CharDevice if !self.recursive && matches!(from, Endpoint::Local(_)) => {
                item.kind = FileKind::File;
            }
            _ => {}
        }

        let top_target_ino = match item.kind {
            FileKind::Directory => {
                self.make_directory(&to, &item, if is_named { Links::Follow } else { Links::Keep }).await?;
                self.common_inode(&from, &to).await?
            }
            _ => None,
        };
        Ok(CopyTask { from, to, item, is_named, top_target_ino, directory: None })
    }

    async fn run(&self, mut waiting: Vec<CopyTask>, copied: &mut Copied) -> ExitResult {
        let mut running = FuturesUnordered::new();
        let mut running_weight = 0;
        let weight_max = within_open_files(AT_ONCE, OPEN_FILES_DIVISOR);
        let mut progress = Progress::new();
        loop {
            while running_weight < weight_max
                && let Some(task) = waiting.pop()
            {
                running_weight += task.weight();
                running.push(async move {
                    let result = self.copy(&task).await;
                    (task, result)
                });
            }
            let Some((task, result)) = running.next().await else { return Ok(()) };
            running_weight -= task.weight();
            match result {
                Ok(TaskOutcome::File { bytes }) => {
                    copied.files += 1;
                    copied.bytes += bytes;
                }
                Ok(TaskOutcome::Directory { entries, preserved }) => {
                    copied.directories += 1;
                    if let Some(preserved) = preserved {
                        copied.unfinished_directories.push((task.to, preserved));
                    }
                    waiting.extend(entries);
                }
                // All other tasks would fail as well, each after its timeout.
                Err(error) if error.exit == Exit::Unavailable => return Err(error),
                Err(error) => copied.errors.push(error),
            }
            if copied.errors.len() >= ERRORS_MAX {
                return Err(ExitError::failed(format!(
                    "stopped after {ERRORS_MAX} errors; the last: {}",
                    copied.errors[ERRORS_MAX - 1]
                )));
            }
            progress.show(&format!("{} files, {}", copied.files, size(copied.bytes)));
        }
    }

    /// A directory is only created and listed here: its entries become new tasks.
    async fn copy(&self, task: &CopyTask) -> ExitResult<TaskOutcome> {
        let CopyTask { from, to, item, is_named, top_target_ino, .. } = task;
        match item.kind {
            FileKind::Directory => {
                if *top_target_ino == Some(item.ino) {
                    return Err(ExitError::failed(format!("cannot copy {from} into itself, to {to}")));
                }
                // If `to` is the target argument, `first_task` has created it.
                if !is_named {
                    self.make_directory(to, item, Links::Keep).await?;
                }
                let preserved = self.preserved(from, item).await?;
                let directory = self.known_directory(to).await?;
                let entries = self.entries(from).await?.into_iter();
                let task_for_entry = |(name, item): (Vec<u8>, FileInfo)| CopyTask {
                    from: from.entry(&name),
                    to: to.entry(&name),
                    item,
                    is_named: false,
                    top_target_ino: *top_target_ino,
                    directory,
                };
                Ok(TaskOutcome::Directory { entries: entries.map(task_for_entry).collect(), preserved })
            }
            FileKind::File => Ok(TaskOutcome::File { bytes: self.copy_file(task).await? }),
            FileKind::Symlink if self.recursive => {
                self.copy_link(from, to).await?;
                self.preserve_link(to, item).await?;
                Ok(TaskOutcome::File { bytes: 0 })
            }
            kind => {
                let kind = super::stat::kind(kind);
                Err(ExitError::failed(format!("cannot copy {from}: is a {kind}, not a regular file")))
            }
        }
    }

    /// Copies a regular file, and returns its size.
    async fn copy_file(&self, task: &CopyTask) -> ExitResult<u64> {
        let CopyTask { from, to, item, is_named, directory, .. } = task;
        let to = match (from, to) {
            (Endpoint::Tree(from), Endpoint::Local(to)) => return self.download(from, to, item, *is_named).await,
            (_, Endpoint::Tree(to)) => to,
            (Endpoint::Local(_), Endpoint::Local(_)) => unreachable!("`cp` refuses two paths of this machine"),
        };
        let preserved = self.preserved(from, item).await?;
        let options = WriteOptions::new().new_mode(NewMode::of_copy(self.first_mode(item))).directory(*directory);
        let write = match from {
            Endpoint::Local(path) => self.tree.write_from(to, Input::open(path)?, options).boxed_local(),
            Endpoint::Tree(from) => self.tree.copy(from, to, options).boxed_local(),
        };
        let metadata = write.await?;
        if let Some(preserved) = &preserved {
            let attributes = &metadata.0;
            self.set_in_tree(to, attributes.ino, preserved).await?;
        }
        Ok(metadata.size())
    }
}
