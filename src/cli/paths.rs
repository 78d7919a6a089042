//! What slashes, dots and symbolic links in a path of the tree mean, for all subcommands. `mv` and `rm` of coreutils
//! are the model.
//!
//! A link with an absolute target, such as `/srv/shared/note`, *leaves the tree*: only a machine can follow it, and it
//! may lead back into the tree through a mount. So the checks also follow such links on this machine.

use keelfs_client::{Client, Error, ErrorKind, TreePath};
use keelfs_fs::Ino;
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::mounted_path::{local_path, local_target, origin_at, our_mounts};
use keelfs_proxy::Failure;
use rustix::fs::{FileType, Statx};
use std::fmt::Display;

pub async fn tree(live: &Client, snapshot: Option<String>) -> ExitResult<Client> {
    Ok(match snapshot {
        Some(name) => live.snapshot(&name).await?.client,
        None => live.clone(),
    })
}

/// Check a path at which a file is written, locked or read: only a directory's path may end with a slash.
pub async fn check_file(tree: &Client, path: &TreePath) -> ExitResult {
    if !path.spelling().is_directory {
        return Ok(());
    }
    let is_directory = tree.metadata(path).await.is_ok_and(|found| found.is_dir());
    if !is_directory {
        return Err(not_directory(path));
    }
    Ok(())
}

/// Check a path that is removed or moved: it must end with the file's own name, and with a slash only if the file is a
/// directory.
pub async fn check_source(tree: &Client, path: &TreePath) -> ExitResult {
    if path.spelling().ends_with_dot && !path.is_root() {
        return Err(ExitError::failed(format!("cannot remove or move {path}/.: name the directory without the dot")));
    }
    if path.spelling().is_indirect && !path.is_root() {
        return Err(ExitError::failed(format!("cannot remove or move {path} by the name of a mount point or a link")));
    }
    if path.spelling().is_directory && !tree.metadata(path).await?.is_dir() {
        return Err(not_directory(path));
    }
    Ok(())
}

pub async fn check_target(tree: &Client, from: &TreePath, to: &TreePath) -> ExitResult {
    // If the slash were ignored, a script that moves many files to `archive/` would rename each of them to `archive`,
    // and so replace the file before it.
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
            let is_link_to_target = link != to && real == *to;
            is_link_to_target && inode(tree, to).await?.is_some()
        }
        Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error.during("find", link).into()),
        // A link that leaves the tree may still lead to `to` through a mount.
        Err(_) => match target_inode(tree, link).await? {
            None => false,
            Some(target) => inode(tree, to).await? == Some(target),
        },
    };
    if is_same { Err(own_target(link, to)) } else { Ok(()) }
}

pub fn own_target(link: impl Display, to: impl Display) -> ExitError {
    ExitError::failed(format!("{link} and {to} are the same file: the first is a link to the second"))
}

/// The inode to which a link leads, within the tree or through a mount. `None`: it leads to no file of this tree.
pub async fn target_inode(tree: &Client, link: &TreePath) -> ExitResult<Option<Ino>> {
    match tree.real_path(link).await {
        Ok(real) => inode(tree, &real).await,
        Err(error) if error.kind() == ErrorKind::Unavailable => Err(error.during("find", link).into()),
        Err(_) => Ok(outside_target(tree, link).await.and_then(|file| mounted_inode(tree, file))),
    }
}

/// The inode number that a local file has in the tree. `None`: the file is on no mount of keelfs, or its mount is known
/// to be of another cluster.
pub fn mounted_inode(tree: &Client, file: Statx) -> Option<Ino> {
    let mount = our_mounts().find(|mount| u64::from(mount.id) == file.stx_mnt_id)?;
    // The id is nil if this client does not know its cluster.
    let own_cluster = tree.proxy.nodes().cluster();
    // If a later mount covers `mount`, the origin at this path is that of the later mount, and names another device.
    let origin = origin_at(mount.path).filter(|origin| origin.device == Some(mount.device));
    let is_foreign = !own_cluster.is_nil() && origin.is_some_and(|origin| origin.cluster != own_cluster.as_u128());
    (!is_foreign).then_some(Ino(file.stx_ino))
}

/// Whether a path of the tree leads to a directory, also through a link that leaves the tree. `None`: the path leads
/// nowhere.
pub async fn leads_to_directory(tree: &Client, path: &TreePath) -> Option<bool> {
    Some(match tree.real_path(path).await {
        Ok(real) => tree.metadata(real).await.ok()?.is_dir(),
        Err(_) => is_directory(&outside_target(tree, path).await?),
    })
}

pub fn is_directory(local: &Statx) -> bool {
    FileType::from_raw_mode(local.stx_mode.into()).is_dir()
}

/// The file of this machine to which `link` leads, if the link leaves the tree.
pub async fn outside_target(tree: &Client, link: &TreePath) -> Option<Statx> {
    let local = match tree.way_out(link).await {
        Some(target) => target,
        // A relative target leaves the tree if its `..` leads above the root. Where it leads depends on the mount
        // point, so let the kernel follow the link.
        None => local_path(link)?,
    };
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

/// Like [`followed`], but a link that is the last name is followed only if a slash comes after it.
pub async fn followed_above(tree: &Client, action: &str, path: &TreePath) -> ExitResult<TreePath> {
    if path.spelling().is_directory {
        return followed(tree, action, path).await;
    }
    Ok(tree.real_directory(path).await.map_err(|error| error.during(action, path))?)
}

/// `None`: the path leads to no file. A cluster that does not answer gives an error instead, so that no check passes
/// only because of an outage.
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
