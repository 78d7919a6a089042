//! Maps a path of this machine to its mount of keelfs, its cluster, and its path in the tree.
//!
//! The kernel walks the path, so links, `..` and bind mounts mean what they mean to a shell. A mount may never answer,
//! so each walk has a time limit.

use crate::client::TreePath;
use crate::fuse::Origin;
use crate::fuse::table::MountInfo;
use crate::limits::XATTR_VALUE_BYTES_MAX;
use crate::machine::process::within;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, Statx, StatxFlags, fgetxattr, getxattr, statx};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A hint or a warning is not worth a longer wait.
pub const HINT_TIME: Duration = Duration::from_secs(10);
/// A mount tells its origin without the cluster, unless its process is stopped or has not connected yet.
const ORIGIN_TIME: Duration = Duration::from_secs(2);
/// A hint tries so many mounts, because each try reads the table of mounts.
const CANDIDATES_MAX: usize = 4;

#[derive(Clone)]
pub struct Mount {
    pub entry: MountInfo,
    /// `None`: the mount does not answer, or is of an earlier release.
    pub origin: Option<Origin>,
}

pub struct MountedPath {
    pub mount: Mount,
    /// The last existing directory on the way, from the mount point. Empty for the mount point itself.
    directory: PathBuf,
    /// Proves the path of that directory: the kernel may not know that another machine has moved it (V14).
    pub directory_ino: u64,
    /// The names below that directory.
    rest: PathBuf,
    pub exists: bool,
}

impl Mount {
    /// Needs no majority, and works in a dead mount. Opening `.` would ask the mount for the permissions.
    pub fn of_working_directory() -> Option<Mount> {
        Mount::of(&handle(Path::new("/proc/self/cwd"), OFlags::empty()).ok()?)
    }

    pub fn of(file: &File) -> Option<Mount> {
        let id = mount_id(file)?;
        let entry = our_mounts().find(|entry| u64::from(entry.id) == id)?;
        Some(Mount { entry, origin: origin_at(link_to(file)) })
    }

    /// What the mount point shows, from the root of the whole tree.
    pub fn top(&self) -> Option<TreePath> {
        TreePath::new(&[&self.origin.as_ref()?.directory[..], bytes(&self.entry.root)].concat()).ok()
    }
}

impl MountedPath {
    /// The path need not exist, and a link at its end stands for itself. `None`: it is in no mount of keelfs.
    pub fn find(local: &Path, limit: Duration) -> io::Result<Option<MountedPath>> {
        let local = local.to_owned();
        let found = within(limit, move || walk(&local));
        found.unwrap_or_else(|| Err(io::Error::new(ErrorKind::TimedOut, "its mount does not answer")))
    }

    /// For a hint or a warning.
    pub fn if_known(local: &Path) -> Option<MountedPath> {
        MountedPath::find(local, HINT_TIME).ok()?
    }

    /// The directory above [`MountedPath::rest`], from the root of the whole tree.
    pub fn directory(&self) -> Option<TreePath> {
        Some(self.mount.top()?.join(bytes(&self.directory)))
    }

    /// Whether the last name is a mount point, a dot, or a link before a slash.
    pub fn is_alias(&self) -> bool {
        self.rest.as_os_str().is_empty()
    }

    pub fn whole(&self) -> Option<TreePath> {
        Some(self.directory()?.join(bytes(&self.rest)))
    }
}

fn walk(local: &Path) -> io::Result<Option<MountedPath>> {
    let local = Path::new(".").join(local);
    let itself = handle(&local, OFlags::NOFOLLOW).ok();
    let exists = itself.is_some();
    let (mut directory, mut rest) = last_directory(&local)?;
    let has_slash_after_link = !local.is_symlink() && local.components().as_path().is_symlink();
    if let Some(itself) = itself.filter(|itself| has_slash_after_link || mount_id(itself) != mount_id(&directory)) {
        (directory, rest) = (itself, PathBuf::new());
    }
    let Some(mount) = Mount::of(&directory) else { return Ok(None) };
    let directory_ino = directory.metadata()?.ino();
    // The kernel appends " (deleted)" to the path of a file without a name.
    let nameless = |_| io::Error::other("it is a bind mount of a file that was removed or replaced; mount it again");
    let directory = link_to(&directory).read_link()?.strip_prefix(&mount.entry.path).map_err(nameless)?.into();
    Ok(Some(MountedPath { mount, directory, directory_ino, rest, exists }))
}

/// The last directory that exists before the last name of a path, and the names after that directory.
fn last_directory(local: &Path) -> io::Result<(File, PathBuf)> {
    for above in local.ancestors().skip(usize::from(local.file_name().is_some())) {
        match handle(above, OFlags::DIRECTORY) {
            Err(why) if why.kind() == ErrorKind::NotFound && above.file_name().is_some() => {}
            opened => return Ok((opened?, local.strip_prefix(above).map_err(io::Error::other)?.iter().collect())),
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

/// The reverse of [`MountedPath`]: where a mount of this machine has a path of the tree. `None` also if several
/// clusters may be mounted.
pub fn local_path(path: &TreePath) -> Option<PathBuf> {
    // Bind mounts share the origin of their device.
    let mut origins = BTreeMap::new();
    let with_origin = |entry: MountInfo| {
        let origin = origins.entry(entry.device).or_insert_with(|| origin_at(entry.path.clone())).clone();
        origin.is_some().then_some(Mount { origin, entry })
    };
    let mounts: Vec<_> = our_mounts().map(with_origin).collect::<Option<_>>()?;
    let cluster = |mount: &Mount| mount.origin.as_ref().map(|origin| origin.cluster);
    if mounts.iter().any(|mount| cluster(mount) != cluster(&mounts[0])) {
        return None;
    }
    let through = |mount: &Mount| Some(mount.entry.path.join(path.as_ref().strip_prefix(mount.top()?).ok()?));
    let leads_there = |found: MountedPath| found.rest.iter().count() <= 1 && found.whole().as_ref() == Some(path);
    let mut candidates = mounts.iter().filter_map(through).take(CANDIDATES_MAX);
    candidates.find(|local| MountedPath::if_known(local).is_some_and(leads_there))
}

/// Whether keelfs itself serves this file. A layer such as mergerfs passes attributes on, but caches contents and drops
/// syncs.
pub fn is_on_keelfs(file: &File) -> io::Result<bool> {
    let device = statx(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
    let device = (device.stx_dev_major, device.stx_dev_minor);
    if let Some(entry) = mounts().find(|entry| entry.device == device) {
        return Ok(entry.is_ours());
    }
    // A chroot may hide the mount from the table. A mount of an earlier release has no origin.
    Ok(match read_origin(|value| fgetxattr(file, Origin::ATTRIBUTE, value)) {
        Some(origin) => origin.device == Some(device),
        None => fgetxattr(file, "keelfs.version", &mut [0_u8; 0]).is_ok(),
    })
}

fn mounts() -> impl Iterator<Item = MountInfo> {
    MountInfo::all_of(Path::new("/proc/thread-self")).into_iter()
}

pub fn our_mounts() -> impl Iterator<Item = MountInfo> {
    mounts().filter(MountInfo::is_ours)
}

pub fn origin_at(path: PathBuf) -> Option<Origin> {
    within(ORIGIN_TIME, move || read_origin(|value| getxattr(path, Origin::ATTRIBUTE, value)))?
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
pub fn mount_id(file: &File) -> Option<u64> {
    Some(statx(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::MNT_ID).ok()?.stx_mnt_id)
}

pub fn link_to(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn bytes(path: &Path) -> &[u8] {
    path.as_os_str().as_bytes()
}
