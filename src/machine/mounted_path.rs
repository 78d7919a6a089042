//! Maps a path of this machine to its mount of keelfs, its cluster, and its path in the tree.
//!
//! The kernel's table of mounts says which mount contains a path. The mount's [`Origin`], an extended attribute, says
//! which directory of which cluster the mount shows.
//!
//! The kernel walks the path, so links, `..` and bind mounts mean what they mean to a shell. A mount may never answer,
//! so each walk has a time limit.

use crate::process::within;
use keelfs_base::limits::XATTR_VALUE_BYTES_MAX;
use keelfs_client::TreePath;
use keelfs_fuse::Origin;
use keelfs_fuse::table::MountInfo;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, Statx, StatxFlags, fgetxattr, getxattr, statx};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time limit for a lookup that only serves a hint or a warning.
pub const HINT_TIME: Duration = Duration::from_secs(10);
/// A mount gives its origin without asking the cluster, unless its process is stopped or has not connected yet.
const ORIGIN_TIME: Duration = Duration::from_secs(2);
/// How many mounts [`local_path`] tries at most. Each try reads the table of mounts.
const CANDIDATES_MAX: usize = 4;

#[derive(Clone)]
pub struct Mount {
    pub entry: MountInfo,
    /// `None`: the mount does not answer.
    pub origin: Option<Origin>,
}

/// A local path in a mount of keelfs, split into a directory that exists and the names below that directory.
///
/// For example, `/srv/shared/app/log` has the directory `app` and the rest `log`, whether or not `log` exists. Only an
/// [indirect](MountedPath::is_indirect) path is not split.
pub struct MountedPath {
    pub mount: Mount,
    /// Relative to the mount point. Empty for the mount point itself.
    directory: PathBuf,
    /// If another machine has moved the directory, the kernel may still give its old path (V14 in SEMANTICS.md). A
    /// caller can detect that by looking up the path in the cluster, and comparing the inodes.
    pub directory_ino: u64,
    rest: PathBuf,
}

impl Mount {
    /// This needs no majority, and works in a dead mount, because it goes through `/proc`: opening `.` would ask the
    /// mount for the permissions.
    pub fn of_working_directory() -> Option<Mount> {
        Mount::of(&handle(Path::new("/proc/self/cwd"), OFlags::empty()).ok()?)
    }

    /// `None`: the file is in no mount of keelfs.
    pub fn of(file: &File) -> Option<Mount> {
        let id = mount_id(file)?;
        let entry = our_mounts().find(|entry| u64::from(entry.id) == id)?;
        Some(Mount { entry, origin: origin_at(link_to(file)) })
    }

    /// The directory that the mount point shows, as a path from the root of the whole tree.
    pub fn top(&self) -> Option<TreePath> {
        let origin = self.origin.as_ref()?;
        // A bind mount shows only a part of the original mount. `entry.root` is the path of that part, and otherwise
        // `/`.
        TreePath::new(&[&origin.directory[..], bytes(&self.entry.root)].concat()).ok()
    }

    fn local_path_of(&self, path: &TreePath) -> Option<PathBuf> {
        let below_top = path.as_ref().strip_prefix(self.top()?).ok()?;
        Some(self.entry.path.join(below_top))
    }
}

impl MountedPath {
    /// The path need not exist, and a link at its end is not followed. `None`: the path is in no mount of keelfs.
    pub fn find(local: &Path, limit: Duration) -> io::Result<Option<MountedPath>> {
        let local = local.to_owned();
        let found = within(limit, move || walk(&local));
        found.unwrap_or_else(|| Err(io::Error::new(ErrorKind::TimedOut, "its mount does not answer")))
    }

    pub fn if_known(local: &Path) -> Option<MountedPath> {
        MountedPath::find(local, HINT_TIME).ok()?
    }

    /// From the root of the whole tree.
    pub fn directory(&self) -> Option<TreePath> {
        Some(self.mount.top()?.join(bytes(&self.directory)))
    }

    /// A path is *indirect* if it does not end in the name that its file has in the tree: it ends in a mount point, in
    /// `.` or `..`, or in a symbolic link with a slash after it. `directory` is then the file itself.
    pub fn is_indirect(&self) -> bool {
        self.rest.as_os_str().is_empty()
    }

    /// The complete path, from the root of the whole tree.
    pub fn whole(&self) -> Option<TreePath> {
        Some(self.directory()?.join(bytes(&self.rest)))
    }
}

fn walk(local: &Path) -> io::Result<Option<MountedPath>> {
    // With `./` in front, a relative path has the working directory among its ancestors.
    let local = Path::new(".").join(local);
    let itself = handle(&local, OFlags::NOFOLLOW).ok();
    let (mut directory, mut rest) = last_directory(&local)?;

    // The kernel follows a link that has a slash after it.
    let without_slash = local.components().as_path();
    let has_slash_after_link = !local.is_symlink() && without_slash.is_symlink();
    // The path is indirect if it ends in `link/`, or in a mount point, which is in another mount than its directory.
    if let Some(itself) = itself
        && (has_slash_after_link || mount_id(&itself) != mount_id(&directory))
    {
        directory = itself;
        rest = PathBuf::new();
    }

    let Some(mount) = Mount::of(&directory) else { return Ok(None) };
    let directory_ino = directory.metadata()?.ino();
    let absolute = link_to(&directory).read_link()?;
    // A single file can be a mount point. If that file has lost its name, the kernel appends " (deleted)" to its path.
    let nameless = |_| io::Error::other("it is a bind mount of a file that was removed or replaced; mount it again");
    let relative = absolute.strip_prefix(&mount.entry.path).map_err(nameless)?.into();
    Ok(Some(MountedPath { mount, directory: relative, directory_ino, rest }))
}

/// The last directory that exists before the last name of a path, and the names after that directory.
fn last_directory(local: &Path) -> io::Result<(File, PathBuf)> {
    // The first ancestor is the path itself, which counts only if it does not end in a name.
    let skipped = usize::from(local.file_name().is_some());
    for above in local.ancestors().skip(skipped) {
        match handle(above, OFlags::DIRECTORY) {
            // Try the parent, which is not possible if the missing path ends in `..`.
            Err(why) if why.kind() == ErrorKind::NotFound && above.file_name().is_some() => {}
            opened => {
                let directory = opened?;
                let rest = local.strip_prefix(above).map_err(io::Error::other)?;
                return Ok((directory, rest.iter().collect()));
            }
        }
    }
    Err(ErrorKind::NotFound.into())
}

/// The file to which a path leads on this machine, through all links.
pub fn local_target(local: &Path) -> Option<Statx> {
    let local = local.to_owned();
    let wanted = StatxFlags::TYPE | StatxFlags::INO | StatxFlags::MNT_ID;
    within(HINT_TIME, move || statx(CWD, local, AtFlags::empty(), wanted).ok())?
}

/// The local path at which a mount of this machine shows a path of the tree. `None`: no mount shows the path, or it is
/// not certain that all mounts belong to one cluster.
pub fn local_path(path: &TreePath) -> Option<PathBuf> {
    let mounts = mounts_with_origins()?;
    let cluster = |mount: &Mount| mount.origin.as_ref().map(|origin| origin.cluster);
    // A path of the tree does not name its cluster.
    if mounts.iter().any(|mount| cluster(mount) != cluster(&mounts[0])) {
        return None;
    }

    let mut candidates = mounts.iter().filter_map(|mount| mount.local_path_of(path)).take(CANDIDATES_MAX);
    // A candidate may lead elsewhere, as when another mount covers it. The file need not exist, because the user may
    // want to create it, but its directory must.
    let leads_back = |found: MountedPath| {
        let has_directory = found.rest.iter().count() <= 1;
        has_directory && found.whole().as_ref() == Some(path)
    };
    candidates.find(|local| MountedPath::if_known(local).is_some_and(leads_back))
}

/// `None`: the origin of a mount is unknown.
fn mounts_with_origins() -> Option<Vec<Mount>> {
    // Bind mounts share the origin of their device.
    let mut origins = BTreeMap::new();
    let mut mounts = Vec::new();
    for entry in our_mounts() {
        let origin = origins.entry(entry.device).or_insert_with(|| origin_at(entry.path.clone())).clone()?;
        mounts.push(Mount { origin: Some(origin), entry });
    }
    Some(mounts)
}

/// A file system on top of keelfs, such as mergerfs, does not count: it passes the extended attributes of keelfs on,
/// but caches contents and drops syncs.
pub(crate) fn is_on_keelfs(file: &File) -> io::Result<bool> {
    let stat = statx(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
    let device = (stat.stx_dev_major, stat.stx_dev_minor);
    if let Some(entry) = mounts().find(|entry| entry.device == device) {
        return Ok(entry.is_ours());
    }
    // A chroot may hide the mount from the table, so ask the mount for its origin. If that names another device than
    // the file's, a file system on top has passed it on.
    let origin = read_origin(|value| fgetxattr(file, Origin::ATTRIBUTE, value));
    Ok(origin.is_some_and(|origin| origin.device == Some(device)))
}

fn mounts() -> impl Iterator<Item = MountInfo> {
    MountInfo::own().into_iter()
}

pub fn our_mounts() -> impl Iterator<Item = MountInfo> {
    mounts().filter(MountInfo::is_ours)
}

/// `None`: the mount has no origin, or has not answered in time.
pub fn origin_at(path: PathBuf) -> Option<Origin> {
    answer_at(path)?
}

/// `None`: the mount has not answered in time. A mount whose process was killed answers, but has no origin.
pub fn answer_at(path: PathBuf) -> Option<Option<Origin>> {
    within(ORIGIN_TIME, move || read_origin(|value| getxattr(path, Origin::ATTRIBUTE, value)))
}

fn read_origin(read: impl FnOnce(&mut [u8]) -> rustix::io::Result<usize>) -> Option<Origin> {
    let mut value = vec![0; XATTR_VALUE_BYTES_MAX];
    let length = read(&mut value).ok()?;
    serde_json::from_slice(&value[..length]).ok()
}

fn handle(path: &Path, flags: OFlags) -> io::Result<File> {
    Ok(rustix::fs::open(path, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Sends no request to the mount.
pub(crate) fn mount_id(file: &File) -> Option<u64> {
    Some(statx(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::MNT_ID).ok()?.stx_mnt_id)
}

/// The link leads to the file even if the file has no name.
pub(crate) fn link_to(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn bytes(path: &Path) -> &[u8] {
    path.as_os_str().as_bytes()
}
