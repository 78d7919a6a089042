//! Turns the paths in the arguments of a subcommand into one cluster, and paths of its tree.

use crate::cli::args::{GivenPath, RemoteArgs};
use crate::cli::{find, paths};
use crate::client::TreePath;
use crate::fs::{FileKind, Ino, SNAPSHOTS_NAME};
use crate::machine::console::{for_stderr, shell_word, warn};
use crate::machine::error::{Exit, ExitError, ExitResult};
use crate::machine::mounted_path::{Mount, MountedPath, local_target, our_mounts};
use crate::machine::remote::Remote;
use crate::text::plain;
use rustix::fs::Statx;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

const OTHER_WAY: &str = "give its path in the tree, which begins with a slash and does not contain the mount point";
/// This advises no path, because `DIR` in `DIR/.snapshots` may have been renamed since the snapshot was taken.
const IN_SNAPSHOT: &str =
    "it is in a snapshot; read or copy it with cat(1), ls(1) or cp(1), or see `keelfs snapshot --help`";

pub async fn path(args: &RemoteArgs, given: &GivenPath) -> ExitResult<(Remote, TreePath)> {
    let (remote, mut paths) = all(args, [given]).await?;
    Ok((remote, paths.remove(0)))
}

/// The result has a path for each given one.
pub async fn all(
    args: &RemoteArgs,
    given: impl IntoIterator<Item = &GivenPath>,
) -> ExitResult<(Remote, Vec<TreePath>)> {
    let mut all = Vec::new();
    for path in given {
        all.push((path, mounted(path, args.timeout)?));
    }
    let are_all_local = all.iter().all(|(path, _)| matches!(path, GivenPath::Local(_)));
    let remote = match all.iter().find_map(|(_, found)| found.as_ref()) {
        Some(found) => find::cluster_of_mount(args, &found.mount, are_all_local)?,
        None => find::cluster(args)?,
    };
    let mut paths = Vec::new();
    for path in all {
        paths.push(match path {
            (GivenPath::Tree(path), _) | (GivenPath::Either(path, _), None) => path.clone(),
            (GivenPath::Either(path, typed), Some(found)) => Box::pin(either(&remote, path, typed, &found)).await?,
            (GivenPath::Local(typed), Some(found)) => Box::pin(in_tree(&remote, typed, &found)).await?,
            (GivenPath::Local(typed), None) => return Err(not_mounted(typed)),
        });
    }
    Ok((remote, paths))
}

fn mounted(path: &GivenPath, limit: Duration) -> ExitResult<Option<MountedPath>> {
    let (GivenPath::Local(typed) | GivenPath::Either(_, typed)) = path else { return Ok(None) };
    let is_local = matches!(path, GivenPath::Local(_));
    match MountedPath::find(typed, limit) {
        Ok(None) if is_local => Err(not_mounted(typed)),
        Ok(Some(found)) if is_local && found.mount.origin.is_none() => Err(unknown_origin(typed)),
        Ok(found) => Ok(found),
        Err(why) => match why.kind() {
            ErrorKind::TimedOut | ErrorKind::NotConnected => {
                Err(error(Exit::Unavailable, typed, &format!("{}; see `keelfs status`, or {OTHER_WAY}", plain(&why))))
            }
            _ if !is_local && (!typed.starts_with(".") || Mount::of_working_directory().is_none()) => Ok(None),
            ErrorKind::NotFound => Err(error(Exit::NotFound, typed, &plain(&why))),
            _ => Err(error(Exit::Failed, typed, &plain(&why))),
        },
    }
}

/// The path by which this client reaches a file of a mount.
pub async fn in_tree(remote: &Remote, typed: &Path, found: &MountedPath) -> ExitResult<TreePath> {
    let (Some(origin), Some(whole)) = (&found.mount.origin, found.whole()) else { return Err(unknown_origin(typed)) };
    if remote.cluster().await?.as_u128() != origin.cluster {
        let why = "it is on another cluster than this command uses; check --node, --dir and KEELFS_NODES";
        return Err(error(Exit::Usage, typed, why));
    }
    let scope = TreePath::new(&remote.client().scope())?;
    let in_scope =
        |whole: TreePath| Some(TreePath::root().join(whole.as_ref().strip_prefix(&scope).ok()?.as_os_str().as_bytes()));
    let path = in_scope(whole).ok_or_else(|| {
        error(Exit::Failed, typed, &format!("the certificate of this command is scoped to {scope}; see --tls"))
    })?;
    if let Some(directory) = found.directory().and_then(in_scope) {
        // The top of a scope always has the number of the root.
        let is_same = |ino: Ino| [ino.0, Ino::ROOT.0].contains(&found.directory_ino) || ino == Ino::ROOT;
        if !paths::inode(&remote.tree().await?, &directory).await?.is_some_and(is_same) {
            let why = if path.as_ref().iter().any(|name| name.as_bytes() == SNAPSHOTS_NAME) {
                IN_SNAPSHOT.into()
            } else {
                format!("it or its directory was moved, removed or replaced; {OTHER_WAY}")
            };
            return Err(error(Exit::NotFound, typed, &why));
        }
    }
    Ok(path.spelled_as(typed.as_os_str().as_bytes(), found.is_alias()))
}

/// For subcommands that follow a final link. Outside its mount, a link leads elsewhere than in the tree.
pub async fn check_link(remote: &Remote, given: &GivenPath, path: &TreePath) -> ExitResult {
    let typed = match given {
        GivenPath::Local(typed) => typed,
        GivenPath::Either(from_root, typed) if from_root != path => typed,
        _ => return Ok(()),
    };
    let Some(MountedPath { mount, .. }) = MountedPath::if_known(typed) else { return Ok(()) };
    let Ok(target) = remote.tree().await?.real_path(path).await else { return Ok(()) };
    let target = TreePath::new(&[&remote.client().scope()[..], target.as_bytes()].concat())?;
    let is_above = mount.top().is_some_and(|top| !target.as_ref().starts_with(top));
    let is_covered = local_target(typed).is_some_and(|file| file.stx_mnt_id != u64::from(mount.entry.id));
    if is_above || is_covered {
        return Err(error(Exit::Usage, typed, "it is a symbolic link that leaves its mount; name the target"));
    }
    Ok(())
}

/// Where a subcommand looks that may report "none". A link has no locks, quotas or entries, so the report is of its
/// target.
pub async fn examined(remote: &Remote, given: &GivenPath, path: &TreePath) -> ExitResult<TreePath> {
    Box::pin(check_link(remote, given, path)).await?;
    let tree = remote.tree().await?;
    let real = tree.target_or_link(path).await.map_err(|error| error.during("find", path))?;
    if tree.metadata(&real).await.is_ok_and(|found| found.kind() == FileKind::Symlink) {
        warn(&format!("the symbolic link {path} leads to no file of the tree, and is not followed; name its target"));
    }
    Ok(real)
}

/// What the user has typed, if it has led to this path through a mount.
pub async fn through_mount<'a>(remote: &Remote, given: &'a GivenPath, path: &TreePath) -> ExitResult<Option<&'a Path>> {
    match given {
        GivenPath::Tree(_) => Ok(None),
        GivenPath::Local(typed) => Ok(Some(typed)),
        GivenPath::Either(_, typed) => {
            let Some(found) = mounted(given, remote.timeout)? else { return Ok(None) };
            match Box::pin(in_tree(remote, typed, &found)).await {
                Err(error) if error.exit == Exit::Unavailable => Err(error),
                local => Ok((local.as_ref() == Ok(path)).then_some(typed)),
            }
        }
    }
}

/// In `mv a.log /tmp`, the source is a path of the shell, so the target may be meant as one too. The tree would get a
/// file `/tmp`, and the next such command would replace that file.
pub async fn check_target(
    remote: &Remote,
    (given_from, from): (&GivenPath, &TreePath),
    given_to: &GivenPath,
    way_out: &str,
) -> ExitResult {
    let GivenPath::Tree(to) = given_to else { return Ok(()) };
    if through_mount(remote, given_from, from).await?.is_none()
        || paths::leads_to_directory(&remote.tree().await?, to).await == Some(true)
        || !local_target(to.as_ref()).is_some_and(|local| paths::is_directory(&local))
    {
        return Ok(());
    }
    // Two absolute paths would pass this check, and lose files in the same way. So the advice keeps the directory.
    let inside = from.split().map_or(to.clone(), |(_, name)| to.join(name));
    let why = format!(
        "it is a directory of this machine, but not of the tree; to leave the cluster, {way_out}; to stay in the \
         tree, create the directory with `keelfs mkdir --parents {}`, and give the target as {}",
        shell_word(to.as_ref()),
        shell_word(inside.as_ref())
    );
    Err(error(Exit::NotFound, to.as_ref(), &why))
}

/// A path whose first slash is optional begins at the root of the tree. But this one also leads into a mount.
async fn either(remote: &Remote, from_root: &TreePath, typed: &Path, found: &MountedPath) -> ExitResult<TreePath> {
    let local = match in_tree(remote, typed, found).await {
        Ok(local) if local == *from_root => return Ok(local),
        Err(error) if error.exit == Exit::Unavailable => return Err(error),
        local => local,
    };
    let first = TreePath::root().join(from_root.as_ref().iter().nth(1).unwrap_or_default().as_bytes());
    let tree = &remote.tree().await?;
    let inodes = paths::inode(tree, from_root).await?.zip(typed.symlink_metadata().ok());
    let is_other_file = inodes.is_some_and(|(Ino(ino), local)| ino != local.ino());
    match MountedPath::if_known(".".as_ref()) {
        // A mount of an earlier release tells neither its cluster nor its scope.
        Some(here) if here.mount.origin.is_none() && is_other_file => {}
        Some(here) if is_root(remote, &here).await => return Ok(from_root.clone()),
        // As in `mnt/note`, where `/mnt/note` could only fail.
        None if first != *from_root && paths::inode(tree, &first).await?.is_none() => return local,
        _ => {}
    }
    let advice = local.map_or(OTHER_WAY.into(), |local| format!("use {}", shell_word(local.to_string().as_ref())));
    if found.exists || typed.starts_with(".") {
        let why = format!("it may mean {from_root}, or the file in the working directory; for the latter, {advice}");
        return Err(error(Exit::Usage, typed, &why));
    }
    warn(&format!("{} means {from_root}; for a file in the working directory, {advice}", shown(typed)));
    Ok(from_root.clone())
}

async fn is_root(remote: &Remote, here: &MountedPath) -> bool {
    match here.mount.origin {
        Some(_) => in_tree(remote, ".".as_ref(), here).await.is_ok_and(|path| path.is_root()),
        None => here.directory_ino == Ino::ROOT.0,
    }
}

fn not_mounted(typed: &Path) -> ExitError {
    let is_mounted = |target: &Statx| our_mounts().any(|mount| u64::from(mount.id) == target.stx_mnt_id);
    let advice = match local_target(typed).filter(is_mounted) {
        Some(target) if paths::is_directory(&target) => "it is a symbolic link into one, so add a slash at its end",
        Some(_) => "it is a symbolic link into one, so name its target if you mean that file",
        None => OTHER_WAY,
    };
    error(Exit::Usage, typed, &format!("it is in no mount of keelfs; {advice}"))
}

fn unknown_origin(typed: &Path) -> ExitError {
    error(Exit::Usage, typed, &format!("its mount is of an earlier release; run `keelfs remount`, or {OTHER_WAY}"))
}

fn error(exit: Exit, typed: &Path, why: &str) -> ExitError {
    ExitError::new(exit, format!("cannot use {}: {why}", shown(typed)))
}

fn shown(path: &Path) -> String {
    for_stderr(path.as_os_str().as_bytes())
}
