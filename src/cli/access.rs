//! A path through a mount gets no change that the mount would refuse, for being read-only or by access(2).
//!
//! This prevents mistakes, and is no protection: the subcommand sends its change to the nodes, which check only the
//! certificate.

use crate::cli::args::GivenPath;
use crate::cli::resolve;
use crate::client::TreePath;
use crate::machine::console::shell_word;
use crate::machine::error::{Exit, ExitError, ExitResult};
use crate::machine::process::within;
use crate::machine::remote::Remote;
use crate::text::plain;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// What a subcommand does at a path. Each change creates a file that is missing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Leaves an existing file as it is.
    Create,
    /// Changes the content or the expiry of a file, or the entries of a directory.
    Write,
    /// Changes the entries of a directory, and of all directories below. For any other file, it is [`Change::Unlink`].
    Restore,
    /// Removes or replaces the name.
    Unlink,
    /// Removes the name, and all names below.
    UnlinkAll,
}

pub async fn check(remote: &Remote, given: &GivenPath, path: &TreePath, change: Change) -> ExitResult {
    let Some(typed) = resolve::through_mount(remote, given, path).await? else { return Ok(()) };
    // A large tree takes long, so each directory has the whole time limit.
    let mut left = ask(remote, path, Path::new(".").join(typed), move |local| check_top(local, change))?;
    while let Some(directory) = left.pop() {
        left.extend(ask(remote, path, directory, check_entries)?);
    }
    Ok(())
}

/// A directory that gets another parent changes too, because it has the entry `..`.
pub async fn check_moved(remote: &Remote, given: &GivenPath, from: &TreePath, to: &TreePath) -> ExitResult {
    check(remote, given, from, Change::Unlink).await?;
    if from.as_ref().parent() != to.as_ref().parent()
        && !matches!(given, GivenPath::Tree(_))
        && remote.tree().await?.metadata(from).await.is_ok_and(|found| found.is_dir())
    {
        check(remote, given, from, Change::Write).await?;
    }
    Ok(())
}

/// Run one step of the check of `path`, on a mount that may never answer.
fn ask(
    remote: &Remote,
    path: &TreePath,
    local: PathBuf,
    step: impl FnOnce(&Path) -> io::Result<Vec<PathBuf>> + Send + 'static,
) -> ExitResult<Vec<PathBuf>> {
    let shown = shell_word(local.strip_prefix(".").ok().filter(|rest| *rest != "").unwrap_or(&local));
    let result = within(remote.timeout, move || step(&local)).unwrap_or_else(|| Err(ErrorKind::TimedOut.into()));
    result.or_else(|why| {
        let exit = match why.kind() {
            // Somebody has removed the file meanwhile.
            ErrorKind::NotFound => return Ok(Vec::new()),
            ErrorKind::TimedOut | ErrorKind::NotConnected => Exit::Unavailable,
            _ => Exit::Failed,
        };
        // A path in the tree does not choose the mount's cluster.
        let advice = format!(
            "to bypass the mount, give the path in the tree, {}; if you have several clusters, also give --node",
            shell_word(path.as_ref())
        );
        Err(ExitError::new(exit, format!("cannot change {shown} through its mount: {}; {advice}", plain(&why))))
    })
}

/// Returns the path itself, if the change also reaches below it.
fn check_top(local: &Path, change: Change) -> io::Result<Vec<PathBuf>> {
    let file = local.symlink_metadata().ok();
    let is_link = file.as_ref().is_some_and(|file| file.is_symlink());
    let change = if change == Change::Restore && !local.is_dir() { Change::Unlink } else { change };
    let is_write = matches!(change, Change::Write | Change::Restore);
    let is_unlink = matches!(change, Change::Unlink | Change::UnlinkAll);
    // Some subcommands write a link itself, and others its target.
    if file.is_none() || is_unlink || (is_write && is_link) {
        local.ancestors().skip(1).find(|above| above.exists()).map_or(Ok(()), check_writable)?;
    }
    if is_write {
        check_writable(local)?;
    }
    let is_recursive = change == Change::Restore || (change == Change::UnlinkAll && !is_link);
    Ok(Vec::from_iter((is_recursive && local.is_dir()).then(|| local.into())))
}

/// Returns the subdirectories. As for rm(1), an empty directory need not be writable.
fn check_entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries = directory.read_dir()?.peekable();
    if entries.peek().is_some() {
        check_writable(directory)?;
    }
    let mut subdirectories = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            subdirectories.push(entry.path());
        }
    }
    Ok(subdirectories)
}

fn check_writable(local: &Path) -> io::Result<()> {
    let search = if local.is_dir() { Access::EXEC_OK } else { Access::empty() };
    Ok(accessat(CWD, local, Access::WRITE_OK | search, AtFlags::EACCESS)?)
}
