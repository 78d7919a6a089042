//! Checks that a mount would allow a change, if the user has named the file through that mount.
//!
//! Subcommands send their changes straight to the nodes, which check only the certificate. Without this check, `keelfs
//! rm note` in a read-only mount would remove the file.
//!
//! This prevents mistakes, and is no protection: a path in the tree, such as `/app/note`, is not checked.

use crate::cli::args::GivenPath;
use crate::cli::args::values::Ttl;
use keelfs_base::text::plain;
use keelfs_client::TreePath;
use keelfs_machine::console::shell_word;
use keelfs_machine::error::{Exit, ExitError, ExitResult};
use keelfs_machine::process::within;
use keelfs_machine::remote::Remote;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// What a subcommand does at a path. If no file is there, every kind of change is checked as the creation of one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Only creates: an existing file stays as it is.
    Create,
    /// Changes the content of a file or the entries of a directory, or ends an expiry.
    Write,
    /// A [`Change::Write`] that also sets an expiry, and so will remove the file.
    Expire,
    /// Changes the entries of a directory, and of all directories below. For any other file, it is [`Change::Unlink`].
    Restore,
    /// Removes or replaces the name.
    Unlink,
    /// Removes the name, and all names below.
    UnlinkAll,
}

impl Change {
    pub fn with_ttl(ttl: Option<Ttl>) -> Change {
        if ttl.is_some_and(|ttl| ttl.ns > 0) { Change::Expire } else { Change::Write }
    }
}

/// Fails if the argument `given` leads through a mount that would refuse this change. `path` is the path in the tree
/// of the same file.
pub async fn check(remote: &Remote, given: &GivenPath, path: &TreePath, change: Change) -> ExitResult {
    let GivenPath::Local(typed) = given else { return Ok(()) };

    // A large tree takes long, so each step has the whole time limit. With `./` in front, even a bare name has a parent
    // to check.
    let top = Path::new(".").join(typed);
    let mut unchecked = run_step(remote, path, top, move |local| check_top(local, change))?;
    while let Some(directory) = unchecked.pop() {
        let subdirectories = run_step(remote, path, directory, check_entries)?;
        unchecked.extend(subdirectories);
    }
    Ok(())
}

/// Like [`check`], for the source of a move.
pub async fn check_moved(remote: &Remote, given: &GivenPath, from: &TreePath, to: &TreePath) -> ExitResult {
    check(remote, given, from, Change::Unlink).await?;

    // A directory that gets another parent must itself be writable, because its entry `..` changes.
    let keeps_parent = from.as_ref().parent() == to.as_ref().parent();
    let is_given_in_tree = matches!(given, GivenPath::Tree(_));
    if keeps_parent || is_given_in_tree {
        return Ok(());
    }
    let is_directory = remote.tree().await?.metadata(from).await.is_ok_and(|found| found.is_dir());
    if is_directory {
        check(remote, given, from, Change::Write).await?;
    }
    Ok(())
}

/// Runs `step` with a time limit, because the mount may never answer. Returns the directories whose entries must be
/// checked next.
fn run_step(
    remote: &Remote,
    path: &TreePath,
    local: PathBuf,
    step: impl FnOnce(&Path) -> io::Result<Vec<PathBuf>> + Send + 'static,
) -> ExitResult<Vec<PathBuf>> {
    let without_dot = local.strip_prefix(".").ok().filter(|rest| !rest.is_empty());
    let shown = shell_word(without_dot.unwrap_or(&local));
    let result = within(remote.timeout, move || step(&local)).unwrap_or_else(|| Err(ErrorKind::TimedOut.into()));
    result.or_else(|why| {
        let exit = match why.kind() {
            // Somebody has removed the file meanwhile.
            ErrorKind::NotFound => return Ok(Vec::new()),
            ErrorKind::TimedOut | ErrorKind::NotConnected => Exit::Unavailable,
            _ => Exit::Failed,
        };
        // A path in the tree names no mount, so the user may have to name the cluster too.
        let advice = format!(
            "to bypass the mount, give the path in the tree, {}; if you have several clusters, also give --node",
            shell_word(path.as_ref())
        );
        Err(ExitError::new(exit, format!("cannot change {shown} through its mount: {}; {advice}", plain(&why))))
    })
}

/// Checks the path that the user has named. Returns that path if the change also reaches below it.
fn check_top(local: &Path, requested: Change) -> io::Result<Vec<PathBuf>> {
    let file = local.symlink_metadata().ok();
    let is_link = file.as_ref().is_some_and(|file| file.is_symlink());
    // If `local` is no directory, a restore changes only the parent.
    let change = if requested == Change::Restore && !local.is_dir() { Change::Unlink } else { requested };
    let is_write = matches!(change, Change::Write | Change::Expire | Change::Restore);
    let is_unlink = matches!(change, Change::Unlink | Change::UnlinkAll);

    // Some subcommands replace a symbolic link, and others write to its target. So both must be allowed.
    let may_replace_link = is_write && is_link;
    let changes_parent = file.is_none() || is_unlink || may_replace_link;
    if changes_parent && let Some(parent) = local.ancestors().skip(1).find(|above| above.exists()) {
        check_writable(parent)?;
    }
    if is_write {
        check_writable(local)?;
    }
    match &file {
        Some(file) if is_unlink => check_sticky(local, file)?,
        Some(file) if change == Change::Expire => check_removable(local, file)?,
        _ => {}
    }

    // A removal takes away only a link, and nothing below the link's target.
    let is_recursive = change == Change::Restore || (change == Change::UnlinkAll && !is_link);
    Ok(if is_recursive && local.is_dir() { vec![local.into()] } else { Vec::new() })
}

/// The directories of further names are unknown, so a file that has some needs its owner.
fn check_removable(local: &Path, file: &Metadata) -> io::Result<()> {
    if !file.is_dir() && file.nlink() > 1 && !is_owner(file) {
        return Err(Errno::PERM.into());
    }
    check_writable(&parent_of(local, file))?;
    check_sticky(local, file)
}

fn check_sticky(local: &Path, file: &Metadata) -> io::Result<()> {
    if !is_owner(file) && is_sticky_of_other(&parent_of(local, file).metadata()?) {
        return Err(Errno::PERM.into());
    }
    Ok(())
}

/// Whether the caller may remove only their own files from this directory.
fn is_sticky_of_other(directory: &Metadata) -> bool {
    directory.mode() & libc::S_ISVTX != 0 && !is_owner(directory)
}

/// The path of a directory may be `.`, which does not show its parent.
fn parent_of(local: &Path, file: &Metadata) -> PathBuf {
    if file.is_dir() { local.join("..") } else { local.with_file_name(".") }
}

fn is_owner(file: &Metadata) -> bool {
    let caller = rustix::process::geteuid();
    caller.is_root() || caller.as_raw() == file.uid()
}

/// Checks that the entries of a directory may be changed, and returns its subdirectories. As for rm(1), an empty
/// directory need not be writable.
fn check_entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries = directory.read_dir()?.peekable();
    if entries.peek().is_some() {
        check_writable(directory)?;
    }
    let is_sticky_of_other = is_sticky_of_other(&directory.metadata()?);
    let mut subdirectories = Vec::new();
    for entry in entries {
        let entry = entry?;
        if is_sticky_of_other && !is_owner(&entry.metadata()?) {
            return Err(Errno::PERM.into());
        }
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
