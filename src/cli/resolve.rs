//! Turns the paths in the arguments of a subcommand into one cluster, and paths of its tree.
//!
//! An absolute path is a path in the tree, and needs no mount. A relative path is a local path, which must lead into a
//! mount on this machine. For example, if the tree is mounted at `/srv/shared`, then `keelfs stat note` in
//! `/srv/shared/app` means `/app/note` in that mount's cluster.
//!
//! A subcommand must never act on another file than the user means. So it fails if the mount shows another cluster, if
//! the mount's directory is no longer at that path in the tree, or if an absolute path also leads into a mount.

use crate::cli::args::{GivenPath, RemoteArgs};
use crate::cli::{find, paths};
use keelfs_base::text::plain;
use keelfs_client::TreePath;
use keelfs_fs::{FileKind, Ino, SNAPSHOTS_NAME};
use keelfs_machine::console::{for_stderr, shell_word, warn};
use keelfs_machine::error::{Exit, ExitError, ExitResult};
use keelfs_machine::mounted_path::{Mount, MountedPath, answer_at, local_target, our_mounts};
use keelfs_machine::remote::Remote;
use rustix::fs::Statx;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

const USE_TREE_PATH: &str = "give its path in the tree, which begins with a slash and does not contain the mount point";
/// The advice for a local path below `DIR/.snapshots`. It suggests no path in the tree, because `DIR` may have been
/// renamed since the snapshot was taken.
const IN_SNAPSHOT: &str =
    "it is in a snapshot; read or copy it with cat(1), ls(1) or cp(1), or see `keelfs snapshot --help`";

const SILENT_PATH: &str = "on this machine it leads into a mount that does not answer, and may mean another file there; \
                           see `keelfs status`, or put a colon before a path of the tree";

pub async fn path(args: &RemoteArgs, given: &GivenPath) -> ExitResult<(Remote, TreePath)> {
    let (remote, mut paths) = all(args, [given]).await?;
    Ok((remote, paths.remove(0)))
}

/// Returns the cluster, and a path in the tree for each given path, in order.
pub async fn all(
    args: &RemoteArgs,
    given: impl IntoIterator<Item = &GivenPath>,
) -> ExitResult<(Remote, Vec<TreePath>)> {
    // Find the mount of each path first, because a mount may decide which cluster is meant.
    let mut with_mounts = Vec::new();
    for path in given {
        with_mounts.push((path, mounted(path, args.timeout)?));
    }

    let are_all_local = with_mounts.iter().all(|(path, _)| matches!(path, GivenPath::Local(_)));
    let first_mounted = with_mounts.iter().find_map(|(_, found)| found.as_ref());
    let remote = match first_mounted {
        Some(found) => find::cluster_of_mount(args, &found.mount, are_all_local)?,
        None => find::cluster(args)?,
    };

    let mut paths = Vec::new();
    for path_and_mount in with_mounts {
        paths.push(match path_and_mount {
            (GivenPath::Tree(path), _) => {
                Box::pin(check_one_meaning(&remote, path)).await?;
                path.clone()
            }
            (GivenPath::Local(typed), Some(found)) => Box::pin(in_tree(&remote, typed, &found)).await?,
            (GivenPath::Local(typed), None) => return Err(not_mounted(typed)),
        });
    }
    Ok((remote, paths))
}

/// Fails if an absolute path means another file to the programs of this machine. With the mount point `/data`, `keelfs
/// lock /data/x` could mean the tree's `/x` or its `/data/x`. That holds even if neither exists, because the subcommand
/// or another program may create them.
async fn check_one_meaning(remote: &Remote, path: &TreePath) -> ExitResult {
    if path.spelling().has_colon {
        return Ok(());
    }
    let Some((mount, as_local_path)) = local_meaning(path, remote.timeout)? else { return Ok(()) };
    if let Some(origin) = &mount.origin
        && remote.cluster().await?.as_u128() != origin.cluster
    {
        return Ok(());
    }
    let scope = TreePath::new(&remote.client().scope())?;
    let other = as_local_path.and_then(|whole| in_scope(&whole, &scope));
    if other.as_ref() == Some(path) {
        return Ok(());
    }
    // The local walk has followed the symbolic links of the tree too.
    if other.is_some() && remote.tree().await?.real_directory(path).await.ok() == other {
        return Ok(());
    }

    // Usually the tree has nothing like the mount point's path. `hints` then adds the path that the user means.
    let parent = path.split().map_or_else(TreePath::root, |(parent, _)| parent);
    if paths::inode(&remote.tree().await?, &parent).await?.is_none() {
        return Err(error(Exit::NotFound, path.as_ref(), "a path of the tree does not contain the mount point"));
    }
    let other =
        other.map_or_else(|| format!("a file of the mount at {}", shown(&mount.entry.path)), |other| other.to_string());
    let why = format!(
        "it could mean {path} of the tree, or {other}; give a relative path in the mount, or a path of the tree with a \
         colon before it"
    );
    Err(error(Exit::Usage, path.as_ref(), &why))
}

/// The mount into which `path` leads if it is read as a local path, and the path there from the root of the whole tree.
/// That path is unknown if the mount does not answer.
fn local_meaning(path: &TreePath, limit: Duration) -> ExitResult<Option<(Mount, Option<TreePath>)>> {
    let local: &Path = path.as_ref();
    let mounts: Vec<_> = our_mounts().collect();
    if mounts.is_empty() {
        return Ok(None);
    }

    // The table of mounts comes first, because a walk in a mount needs a majority, and the permissions.
    let containing = mounts.into_iter().filter(|entry| local.starts_with(&entry.path));
    let Some(entry) = containing.max_by_key(|entry| entry.path.as_os_str().len()) else {
        return meaning_behind_link(local, limit);
    };
    let below_top = local.strip_prefix(&entry.path).unwrap_or(local);
    let origin = match answer_at(entry.path.clone()) {
        // Programs can use no file of a dead mount. But one that is silent may go on at any moment.
        Some(None) => return Ok(None),
        answer => answer.flatten(),
    };
    let mount = Mount { origin, entry };
    let whole = mount.top().map(|top| top.join(below_top.as_os_str().as_bytes()));
    Ok(Some((mount, whole)))
}

/// As [`local_meaning`], for a path outside all mounts. A symbolic link of this machine may still lead into one.
fn meaning_behind_link(local: &Path, limit: Duration) -> ExitResult<Option<(Mount, Option<TreePath>)>> {
    match MountedPath::find(local, limit) {
        Ok(Some(found)) => {
            let whole = found.whole();
            Ok(Some((found.mount, whole)))
        }
        Err(why) if why.kind() == ErrorKind::TimedOut => Err(error(Exit::Unavailable, local, SILENT_PATH)),
        Ok(None) | Err(_) => Ok(None),
    }
}

/// Finds the mount of a local path. `None`: the argument is a path in the tree.
fn mounted(path: &GivenPath, limit: Duration) -> ExitResult<Option<MountedPath>> {
    let GivenPath::Local(typed) = path else { return Ok(None) };
    match MountedPath::find(typed, limit) {
        Ok(None) => Err(not_mounted(typed)),
        Ok(Some(found)) if found.mount.origin.is_none() => Err(unknown_origin(typed)),
        Ok(found) => Ok(found),
        Err(why) => match why.kind() {
            ErrorKind::TimedOut | ErrorKind::NotConnected => Err(error(
                Exit::Unavailable,
                typed,
                &format!("{}; see `keelfs status`, or {USE_TREE_PATH}", plain(&why)),
            )),
            ErrorKind::NotFound => Err(error(Exit::NotFound, typed, &plain(&why))),
            _ => Err(error(Exit::Failed, typed, &plain(&why))),
        },
    }
}

/// Turns `found`, a local path in a mount, into this client's path in the tree, which begins at the top of the
/// certificate's scope.
pub async fn in_tree(remote: &Remote, typed: &Path, found: &MountedPath) -> ExitResult<TreePath> {
    let (Some(origin), Some(whole)) = (&found.mount.origin, found.whole()) else { return Err(unknown_origin(typed)) };
    if remote.cluster().await?.as_u128() != origin.cluster {
        let why = "it is on another cluster than this command uses; check --node, --dir and KEELFS_NODES";
        return Err(error(Exit::Usage, typed, why));
    }

    let scope = TreePath::new(&remote.client().scope())?;
    let path = in_scope(&whole, &scope).ok_or_else(|| {
        error(Exit::Failed, typed, &format!("the certificate of this command is scoped to {scope}; see --tls"))
    })?;

    // The kernel may not know that another machine has moved the file's directory.
    if let Some(directory) = found.directory().and_then(|directory| in_scope(&directory, &scope)) {
        let ino_in_tree = paths::inode(&remote.tree().await?, &directory).await?;
        if !ino_in_tree.is_some_and(|ino| may_be_same_directory(ino, Ino(found.directory_ino))) {
            let is_in_snapshot = path.as_ref().iter().any(|name| name.as_bytes() == SNAPSHOTS_NAME);
            let why = if is_in_snapshot {
                IN_SNAPSHOT.into()
            } else {
                format!("it or its directory was moved, removed or replaced; {USE_TREE_PATH}")
            };
            return Err(error(Exit::NotFound, typed, &why));
        }
    }
    Ok(path.spelled_as(typed.as_os_str().as_bytes(), found.is_indirect()))
}

fn in_scope(whole: &TreePath, scope: &TreePath) -> Option<TreePath> {
    let from_scope = whole.as_ref().strip_prefix(scope).ok()?;
    Some(TreePath::root().join(from_scope.as_os_str().as_bytes()))
}

/// This client and the mount may each see only a part of the tree, whose top is [`Ino::ROOT`] for them. So that number
/// matches any other.
fn may_be_same_directory(in_tree: Ino, in_mount: Ino) -> bool {
    in_tree == in_mount || in_tree == Ino::ROOT || in_mount == Ino::ROOT
}

/// Fails if `given` is the local path of a symbolic link that leaves its mount. Such a link leads to one file on this
/// machine, and to another file in the tree.
///
/// Subcommands that follow a link at the end of a path call this.
pub async fn check_link(remote: &Remote, given: &GivenPath, path: &TreePath) -> ExitResult {
    let GivenPath::Local(typed) = given else { return Ok(()) };
    let Some(MountedPath { mount, .. }) = MountedPath::if_known(typed) else { return Ok(()) };
    let Ok(target) = remote.tree().await?.real_path(path).await else { return Ok(()) };
    // `target` begins at the top of the scope, but `mount.top()` at the root of the whole tree.
    let whole_target = TreePath::new(&[&remote.client().scope()[..], target.as_bytes()].concat())?;
    // A link leaves its mount by a `..` above the mount's top, or by arriving in another mount, as with an absolute
    // target.
    let is_above_mount = mount.top().is_some_and(|top| !whole_target.as_ref().starts_with(top));
    let is_in_other_mount = local_target(typed).is_some_and(|file| file.stx_mnt_id != u64::from(mount.entry.id));
    if is_above_mount || is_in_other_mount {
        return Err(error(Exit::Usage, typed, "it is a symbolic link that leaves its mount; name the target"));
    }
    Ok(())
}

/// The path whose locks, quotas or expiries a subcommand lists. For a symbolic link this is the link's target, because
/// the answer "none" would mislead.
pub async fn examined(remote: &Remote, given: &GivenPath, path: &TreePath) -> ExitResult<TreePath> {
    Box::pin(check_link(remote, given, path)).await?;
    let tree = remote.tree().await?;
    let real = tree.target_or_link(path).await.map_err(|error| error.during("find", path))?;
    if tree.metadata(&real).await.is_ok_and(|found| found.kind() == FileKind::Symlink) {
        warn(&format!("the symbolic link {path} leads to no file of the tree, and is not followed; name its target"));
    }
    Ok(real)
}

/// Fails if the source is a local path, and the target is an absolute path that is a directory only on this machine.
///
/// In `keelfs mv a.log /tmp`, the user may mean the local `/tmp`. The tree would get a file `/tmp`, and the next such
/// command would replace that file. `way_out` is the advice for taking the file out of the cluster.
pub async fn check_target(
    remote: &Remote,
    given_from: &GivenPath,
    from: &TreePath,
    given_to: &GivenPath,
    way_out: &str,
) -> ExitResult {
    let (GivenPath::Local(_), GivenPath::Tree(to)) = (given_from, given_to) else { return Ok(()) };
    let is_directory_in_tree = paths::leads_to_directory(&remote.tree().await?, to).await == Some(true);
    if is_directory_in_tree {
        return Ok(());
    }
    let is_local_directory = local_target(to.as_ref()).is_some_and(|local| paths::is_directory(&local));
    if !is_local_directory {
        return Ok(());
    }

    // Do not advise an absolute source: it would pass this check, but the file would still be renamed to `/tmp`.
    let inside = from.split().map_or(to.clone(), |(_, name)| to.join(name));
    let why = format!(
        "it is a directory of this machine, but not of the tree; to leave the cluster, {way_out}; to stay in the \
         tree, create the directory with `keelfs mkdir --parents {}`, and give the target as {}",
        shell_word(to.as_ref()),
        shell_word(inside.as_ref())
    );
    Err(error(Exit::NotFound, to.as_ref(), &why))
}

/// The path may still be a symbolic link into a mount, because the search for a mount does not follow a link at the
/// path's end.
fn not_mounted(typed: &Path) -> ExitError {
    let is_in_mount = |target: &Statx| our_mounts().any(|mount| u64::from(mount.id) == target.stx_mnt_id);
    let advice = match local_target(typed).filter(is_in_mount) {
        Some(target) if paths::is_directory(&target) => "it is a symbolic link into one, so add a slash at its end",
        Some(_) => "it is a symbolic link into one, so name its target if you mean that file",
        None => USE_TREE_PATH,
    };
    error(Exit::Usage, typed, &format!("it is in no mount of keelfs; {advice}"))
}

fn unknown_origin(typed: &Path) -> ExitError {
    error(Exit::Usage, typed, &format!("its mount is of an earlier release; run `keelfs remount`, or {USE_TREE_PATH}"))
}

fn error(exit: Exit, typed: &Path, why: &str) -> ExitError {
    ExitError::new(exit, format!("cannot use {}: {why}", shown(typed)))
}

fn shown(path: &Path) -> String {
    for_stderr(path.as_os_str().as_bytes())
}
