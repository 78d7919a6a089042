//! What slashes, dots and symbolic links in a path of the tree mean, for all subcommands.
//!
//! `mv` and `rm` of coreutils are the model. For example, `keelfs mv /note /archive/` fails if `/archive` is no
//! directory, because the slash says that the user expects one. A [`TreePath`] remembers such details of its spelling.
//!
//! The checks of links keep a move or a copy from replacing a file by a link to that same file. That includes links
//! whose target is a local path, which leave the tree and come back through a mount.

use crate::client::{Client, Error, ErrorKind, TreePath};
use crate::fs::Ino;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::mounted_path::{local_path, local_target, origin_at, our_mounts};
use crate::proxy::Failure;
use rustix::fs::{FileType, Statx};
use std::fmt::Display;

/// The tree that `--snapshot` chooses, for reading.
pub async fn tree(live: &Client, snapshot: Option<String>) -> ExitResult<Client> {
    Ok(match snapshot {
        Some(name) => live.snapshot(&name).await?.client,
        None => live.clone(),
    })
}

/// Check a path at which a file is written, locked or read: only a directory's path may end with a slash.
pub async fn check_file(tree: &Client, path: &TreePath) -> ExitResult {
    if path.spelling().is_directory && !tree.metadata(path).await.is_ok_and(|found| found.is_dir()) {
        return Err(not_directory(path));
    }
    Ok(())
}

/// Check a path that is removed or moved.
pub async fn check_source(tree: &Client, path: &TreePath) -> ExitResult {
    if path.spelling().ends_with_dot && !path.is_root() {
        return Err(ExitError::failed(format!("cannot remove or move {path}/.: name the directory without the dot")));
    }
    if path.spelling().is_alias && !path.is_root() {
        return Err(ExitError::failed(format!("cannot remove or move {path} by the name of a mount point or a link")));
    }
    if path.spelling().is_directory && !tree.metadata(path).await?.is_dir() {
        return Err(not_directory(path));
    }
    Ok(())
}

/// Check the new path of what is moved.
pub async fn check_target(tree: &Client, from: &TreePath, to: &TreePath) -> ExitResult {
    // A file cannot move to `name/`. If it simply got that name, each file of a loop in a script would replace the one
    // before.
    if to.spelling().is_directory {
        let source = tree.metadata(from).await.map_err(|error| error.during("move", from))?;
        if !source.is_dir() {
            let why = match tree.metadata(to).await {
                Ok(found) if found.is_dir() => "add the new name of the file",
                Ok(_) => "that is no directory; name another target",
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error.during("find", to).into()),
                Err(_) => "that is no directory; create it, or leave out the slash to give the file that name",
            };
            return Err(ExitError::failed(format!("cannot move {from} into {to}: {why}")));
        }
    }
    check_not_own_target(tree, from, to).await
}

/// Fails if `link` is a symbolic link that leads to `to`. Moving or copying the link there would destroy that file.
pub async fn check_not_own_target(tree: &Client, link: &TreePath, to: &TreePath) -> ExitResult {
    let is_same = match tree.real_path(link).await {
        Ok(real) => {
            let leads_there = link != to && real == *to;
            leads_there && inode(tree, to).await?.is_some()
        }
        Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error.during("find", link).into()),
        // The tree cannot follow the link, but the link may lead back into the tree through a mount.
        Err(_) => match target_inode(tree, link).await? {
            None => false,
            target => inode(tree, to).await? == target,
        },
    };
    if is_same { Err(own_target(link, to)) } else { Ok(()) }
}

/// The error for a link that would replace its own target.
pub fn own_target(link: impl Display, to: impl Display) -> ExitError {
    ExitError::failed(format!("{link} and {to} are the same file: the first is a link to the second"))
}

/// The inode of the tree to which a link leads, within the tree or through a mount of this machine.
pub async fn target_inode(tree: &Client, link: &TreePath) -> ExitResult<Option<Ino>> {
    match tree.real_path(link).await {
        Ok(real) => inode(tree, &real).await,
        Err(error) if error.kind() == ErrorKind::Unavailable => Err(error.during("find", link).into()),
        Err(_) => Ok(outside_target(tree, link).await.and_then(|file| mounted_inode(tree, file))),
    }
}

/// The inode of the tree that a local file is. `None`: the file is on no mount of this tree. A mount that does not tell
/// its cluster may show this tree, and so counts as a mount of it.
pub fn mounted_inode(tree: &Client, file: Statx) -> Option<Ino> {
    let mount = our_mounts().find(|mount| u64::from(mount.id) == file.stx_mnt_id)?;
    let cluster = tree.proxy.nodes().cluster();
    // Another mount may cover this one, and answer in its place.
    let origin = origin_at(mount.path).filter(|origin| origin.device == Some(mount.device));
    let is_foreign = !cluster.is_nil() && origin.is_some_and(|origin| origin.cluster != cluster.as_u128());
    (!is_foreign).then_some(Ino(file.stx_ino))
}

/// Whether a path leads to a directory, in the tree or on this machine. `None`: the path leads nowhere.
pub async fn leads_to_directory(tree: &Client, path: &TreePath) -> Option<bool> {
    Some(match tree.real_path(path).await {
        Ok(real) => tree.metadata(real).await.ok()?.is_dir(),
        Err(_) => is_directory(&outside_target(tree, path).await?),
    })
}

pub fn is_directory(local: &Statx) -> bool {
    FileType::from_raw_mode(local.stx_mode.into()).is_dir()
}

/// The local file to which a link leads that leaves the tree. The tree cannot follow such a link. But this machine can,
/// often back into a mount.
pub async fn outside_target(tree: &Client, link: &TreePath) -> Option<Statx> {
    let local = tree.way_out(link).await.or_else(|| local_path(link))?;
    local_target(&local)
}

/// The path with all its symbolic links followed. `action` is the verb for an error message.
pub async fn followed(tree: &Client, action: &str, path: &TreePath) -> ExitResult<TreePath> {
    let real = tree.real_path(path).await.map_err(|error| error.during(action, path))?;
    if path.spelling().is_directory && tree.metadata(&real).await.is_ok_and(|found| !found.is_dir()) {
        return Err(not_directory(path));
    }
    Ok(real)
}

/// Like [`followed`], but a link at the end of the path is followed only if a slash comes after it.
pub async fn followed_above(tree: &Client, action: &str, path: &TreePath) -> ExitResult<TreePath> {
    if path.spelling().is_directory {
        return followed(tree, action, path).await;
    }
    Ok(tree.real_directory(path).await.map_err(|error| error.during(action, path))?)
}

/// The inode at a path. `None`: the path leads to no file. If the cluster does not answer, that is an error, so that no
/// check passes for this reason.
pub async fn inode(tree: &Client, path: &TreePath) -> ExitResult<Option<Ino>> {
    match tree.resolve(path).await {
        Ok(found) => Ok(Some(found.ino)),
        Err(Failure::Refused(_)) => Ok(None),
        Err(failure) => Err(Error::from(failure).during("find", path).into()),
    }
}

fn not_directory(path: &TreePath) -> ExitError {
    ExitError::failed(format!("{path} is not a directory: leave out the slash at its end"))
}
