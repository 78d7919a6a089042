//! Mounting and unmounting.
//!
//! keelfs makes the mount without fuser, and then passes it the open device, because the `mnt` module of fuser 0.21
//! cannot set the file system type `fuse.keelfs` when it mounts as root. Root uses `mount(2)`. Other users need the
//! setuid program `fusermount3`.
//!
//! The kernel's table ([`table`]) shows which mounts are keelfs mounts, by the type `fuse.keelfs`. If the process of
//! such a mount was killed, every access fails with ENOTCONN. This dead mount is removed before a new one is made.
//! Mounts of other file systems are never removed.

pub mod kernel;
pub mod namespace;
pub mod options;
pub mod origin;
pub mod root;
pub mod table;

use options::MountOptions;
use rustix::mount::{FsPickFlags, MountFlags, UnmountFlags, fsconfig_reconfigure, fsconfig_set_flag, fspick};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use std::ffi::CString;
use std::fs::File;
use std::io::{Error, ErrorKind, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use table::{FILE_SYSTEM_TYPE, WRITE_BEHIND_MARK, is_automounted, mounted_at};

const SUBTYPE: &str = "keelfs";
const DEVICE: &str = "/dev/fuse";
const SELINUX: &str = "/sys/fs/selinux/enforce";
/// `MS_NOSYMFOLLOW` of linux/mount.h. Linux supports it from 5.10 on.
const NO_SYMLINKS: MountFlags = MountFlags::from_bits_retain(256);
const FUSERMOUNT: &str = "fusermount3";
/// How long an existing mount may take to respond.
const PROBE_TIME: Duration = Duration::from_secs(5);
/// Mounts can be stacked on one path. At most this many dead ones are removed from it.
const DEAD_MOUNTS_MAX: usize = 16;

/// Why a mount or unmount failed, and what to do about it. The message does not contain the mount point; callers add
/// it.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error("{why}; use an existing directory, or create it (mkdir -p {path})")]
    NoDirectory { path: String, why: String },
    #[error("keelfs is already mounted there; unmount it first (keelfs umount {path})")]
    Mounted { path: String },
    #[error(
        "a file system of type {fs_type} is mounted there and does not respond ({why}); unmount it, or use another directory"
    )]
    ForeignBroken { fs_type: String, why: String },
    #[error(
        "{DEVICE} is missing; load the kernel module (modprobe fuse), or start the container with --device {DEVICE} \
         --cap-add SYS_ADMIN"
    )]
    NoDevice,
    #[error("cannot open {DEVICE}: {why}; run as root, or change its permissions")]
    DeviceDenied { why: String },
    #[error("{FUSERMOUNT} is missing, which users other than root need; install the package fuse3, or run as root")]
    NoFusermount,
    #[error("{FUSERMOUNT} failed: {why}")]
    Fusermount { why: String },
    #[error("{why}")]
    Refused { why: String },
    #[error("cannot start the FUSE session: {why}")]
    Session { why: String },
}

/// The path as it is in the kernel's table: absolute, and without symbolic links. A dead mount fails every access, so
/// then only its parent is resolved, and its last name is appended.
pub fn canonical(path: &Path) -> Result<PathBuf, MountError> {
    let error = match path.canonicalize() {
        Ok(canonical) => return Ok(canonical),
        Err(error) => error,
    };
    let is_dead_mount = error.raw_os_error() == Some(libc::ENOTCONN);
    if is_dead_mount
        && let Some(parent) = path.parent()
        && let Some(name) = path.file_name()
    {
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        let parent = parent.canonicalize().map_err(|error| no_directory(path, &error))?;
        return Ok(parent.join(name));
    }
    Err(no_directory(path, &error))
}

fn no_directory(path: &Path, why: &dyn std::fmt::Display) -> MountError {
    MountError::NoDirectory { path: path.display().to_string(), why: why.to_string() }
}

/// Prepare the path for a mount. Dead keelfs mounts there are removed. A live keelfs mount is an error, and so is a
/// dead mount of another file system. A live mount of another file system counts as an ordinary directory.
pub fn clear(path: &Path) -> Result<(), MountError> {
    let already_mounted = || MountError::Mounted { path: path.display().to_string() };
    for _ in 0..DEAD_MOUNTS_MAX {
        let Some(entry) = mounted_at(path) else { break };
        let is_ours = entry.is_ours();
        match probe(path) {
            Ok(()) if is_ours => return Err(already_mounted()),
            Ok(()) => break,
            Err(error) if is_ours && error.raw_os_error() == Some(libc::ENOTCONN) => {
                tracing::info!("removing a dead keelfs mount at {}", path.display());
                detach(path)
                    .map_err(|error| refused(&format!("cannot remove the dead keelfs mount there: {error}")))?;
            }
            // The mount is slow or fails in another way, so its process may be alive.
            Err(_) if is_ours => return Err(already_mounted()),
            Err(error) => return Err(MountError::ForeignBroken { fs_type: entry.fs_type, why: error.to_string() }),
        }
    }

    // The path must be a directory. If an automounter waits there, skip that check: it would block until the mount
    // exists, which this process is about to make.
    if is_automounted(path) {
        return Ok(());
    }
    match path.metadata() {
        Ok(metadata) if metadata.is_dir() => Ok(()),
        Ok(_) => Err(no_directory(path, &"it is not a directory")),
        Err(error) => Err(no_directory(path, &error)),
    }
}

/// Check that the mount at this path responds. This uses a thread of its own, because a broken file system may block
/// the thread for ever.
fn probe(path: &Path) -> Result<(), Error> {
    let path = path.to_owned();
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::spawn(move || {
        // The receiver may have timed out.
        let _ = sender.send(path.metadata().map(drop));
    });
    receiver.recv_timeout(PROBE_TIME).unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

/// Open `/dev/fuse` if this process runs as root. `None` for other users, who get the open device from `fusermount3`.
pub fn device() -> Result<Option<File>, MountError> {
    if rustix::process::geteuid().is_root() { open_device().map(Some) } else { Ok(None) }
}

/// Mount at a canonical path. `device` is the result of [`device`]. Returns the device that delivers the kernel's
/// requests.
pub fn mount(path: &Path, options: &MountOptions, device: Option<File>) -> Result<OwnedFd, MountError> {
    match device {
        Some(device) => mount_as_root(path, options, device),
        None => mount_as_user(path, options),
    }
}

/// The options for the kernel's FUSE driver, separated by commas.
fn fuse_options(options: &MountOptions) -> String {
    let mut words = vec!["default_permissions"];
    if options.allow_other {
        words.push("allow_other");
    }
    if options.write_behind.is_some() {
        // This option has no effect. It only makes write-behind visible in the kernel's table.
        words.push(WRITE_BEHIND_MARK);
    }
    words.join(",")
}

fn mount_as_root(path: &Path, options: &MountOptions, device: File) -> Result<OwnedFd, MountError> {
    let user = format!("user_id={},group_id={}", rustix::process::getuid(), rustix::process::getgid());
    let labels: String = labels(options).iter().map(|label| format!(",{label}")).collect();
    // `rootmode=40000` is the octal file type of a directory. The kernel asks for the root's other attributes later.
    let data = format!("fd={},rootmode=40000,{user},{}{labels}", device.as_raw_fd(), fuse_options(options));
    let data = CString::new(data).map_err(|error| refused(&error))?;
    let source = sanitized(&options.source);
    rustix::mount::mount(source, path, FILE_SYSTEM_TYPE, flags(options), Some(data.as_c_str())).map_err(|errno| {
        match errno {
            rustix::io::Errno::PERM => refused(&"permission denied; mounting needs the capability SYS_ADMIN"),
            rustix::io::Errno::NODEV => refused(&"the kernel does not support FUSE; load the module (modprobe fuse)"),
            other => refused(&other),
        }
    })?;

    if options.read_only && options.notify {
        let reconfigured = keep_only_mount_read_only(path);
        if let Err(errno) = reconfigured {
            warn_without_effect("notify", &format!("the whole file system stays read-only ({errno})"));
        }
    }
    Ok(device.into())
}

/// Make the file system of a read-only mount writable again, and leave the mount itself read-only. The kernel has one
/// read-only flag for a file system and one for each mount of it, and `mount(2)` sets both.
///
/// The option `notify` needs this. Its [replay process](crate::replay) raises inotify events by repeating the changes
/// of other mounts as system calls, which the kernel refuses if either flag is set. The replay process can clear the
/// second flag for itself, on a private bind mount. Another program could make a writable bind mount too, so the
/// mount's process refuses changes itself.
fn keep_only_mount_read_only(path: &Path) -> rustix::io::Result<()> {
    let picked = fspick(rustix::fs::CWD, path, FsPickFlags::FSPICK_CLOEXEC)?;
    fsconfig_set_flag(&picked, "rw")?;
    fsconfig_reconfigure(&picked)
}

/// The SELinux labels of the options. Without SELinux the kernel would refuse them, so they are left out.
fn labels(options: &MountOptions) -> &[String] {
    if Path::new(SELINUX).exists() {
        &options.labels
    } else {
        for label in &options.labels {
            warn_without_effect(label, "this machine does not use SELinux");
        }
        &[]
    }
}

pub fn warn_without_effect(option: &str, why: &str) {
    tracing::warn!("mount option '{option}' has no effect: {why}");
}

/// The options that the kernel's table shows for a keelfs mount, as the starting point for [`remount`]. All other
/// options have their defaults.
pub fn flags_of(path: &Path) -> Result<MountOptions, MountError> {
    let entry = mounted_at(&canonical(path)?).filter(|entry| entry.is_ours());
    let entry = entry.ok_or_else(|| refused(&"keelfs is not mounted there"))?;
    Ok(MountOptions {
        read_only: entry.has("ro"),
        setuid: !entry.has("nosuid"),
        devices: !entry.has("nodev"),
        execute: !entry.has("noexec"),
        follow_links: !entry.has("nosymfollow"),
        // The table shows only that write-behind is on, and not its time. So this is the default time.
        write_behind: entry.has("write-behind").then_some(Duration::from_nanos(keelfs_fs::DELEGATION_LIFETIME_NS)),
        ..MountOptions::default()
    })
}

/// Change the flags of a keelfs mount: read-only, devices, setuid bits, execution, symbolic links.
pub fn remount(path: &Path, options: &MountOptions) -> Result<(), MountError> {
    let path = canonical(path)?;
    if !mounted_at(&path).is_some_and(|entry| entry.is_ours()) {
        return Err(refused(&"keelfs is not mounted there"));
    }
    rustix::mount::mount_remount(&path, flags(options), c"").map_err(|errno| refused(&errno))
}

fn flags(options: &MountOptions) -> MountFlags {
    let wanted = [
        (options.read_only, MountFlags::RDONLY),
        (!options.setuid, MountFlags::NOSUID),
        (!options.devices, MountFlags::NODEV),
        (!options.execute, MountFlags::NOEXEC),
        (!options.follow_links, NO_SYMLINKS),
    ];
    wanted.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect()
}

fn open_device() -> Result<File, MountError> {
    File::options().read(true).write(true).open(DEVICE).map_err(|error| match error.kind() {
        ErrorKind::NotFound => MountError::NoDevice,
        _ => MountError::DeviceDenied { why: error.to_string() },
    })
}

/// Let `fusermount3` mount. It sends the open device back over a socket, whose descriptor it finds in the variable
/// `_FUSE_COMMFD`. Here that is 0, because the socket is passed as its standard input.
fn mount_as_user(path: &Path, options: &MountOptions) -> Result<OwnedFd, MountError> {
    let (ours, theirs) = UnixStream::pair().map_err(|error| refused(&error))?;
    if options.devices || options.setuid {
        return Err(refused(&"only root can use the mount options allow_dev and allow_suid; omit them"));
    }
    for label in &options.labels {
        warn_without_effect(label, "only root can use it");
    }
    if !options.follow_links {
        warn_without_effect("nosymfollow", "only root can use it");
    }

    // A comma would end the option.
    let source = sanitized(&options.source).replace(',', "_");
    let mut words = format!("fsname={source},subtype={SUBTYPE},{},nosuid,nodev", fuse_options(options));
    if options.read_only {
        words.push_str(",ro");
    }
    if !options.execute {
        words.push_str(",noexec");
    }

    let child = Command::new(FUSERMOUNT)
        .args(["-o", &words, "--"])
        .arg(path)
        .env("_FUSE_COMMFD", "0")
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| no_fusermount(&error))?;
    let device = receive_device(&ours);
    let output = child.wait_with_output().map_err(|error| refused(&error))?;
    match device {
        Ok(Some(device)) if output.status.success() => Ok(device),
        _ => Err(MountError::Fusermount { why: message(&output.stderr) }),
    }
}

/// Receive the descriptor that `fusermount3` sends along with one byte. `None`: it has ended without sending one.
fn receive_device(socket: &UnixStream) -> rustix::io::Result<Option<OwnedFd>> {
    let mut byte = [0u8];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC;
    rustix::io::retry_on_intr(|| rustix::net::recvmsg(socket, &mut [IoSliceMut::new(&mut byte)], &mut control, flags))?;
    let devices = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(files) => Some(files),
        _ => None,
    });
    Ok(devices.flatten().next())
}

/// Unmount. If processes still use the mount, it is detached now, and ends when the last of them does.
pub fn unmount(path: &Path) -> Result<(), MountError> {
    if try_unmount(path, Unmount::Clean)? {
        return Ok(());
    }
    tracing::warn!("{} is in use: the mount is detached, and ends with the last process that uses it", path.display());
    detach(path)
}

fn detach(path: &Path) -> Result<(), MountError> {
    try_unmount(path, Unmount::Lazy).map(drop)
}

/// How to unmount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmount {
    /// Fails while a program uses the mount.
    Clean,
    /// The mount disappears now, and ends when no program uses it any more.
    Lazy,
}

/// Returns whether the mount was removed. `false`: a program uses the mount, so it stays.
pub fn try_unmount(path: &Path, how: Unmount) -> Result<bool, MountError> {
    let (flags, fusermount_flag) = match how {
        Unmount::Lazy => (UnmountFlags::DETACH, "-uz"),
        Unmount::Clean => (UnmountFlags::empty(), "-u"),
    };
    if rustix::process::geteuid().is_root() {
        return match rustix::mount::unmount(path, flags | UnmountFlags::NOFOLLOW) {
            Err(rustix::io::Errno::BUSY) => Ok(false),
            other => other.map(|()| true).map_err(|errno| refused(&errno)),
        };
    }
    match Command::new(FUSERMOUNT).args([fusermount_flag, "--"]).arg(path).stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => Ok(true),
        // The program exits with 1 after any failure, so only its message tells the cause.
        Ok(output) if message(&output.stderr).ends_with("busy") => Ok(false),
        Ok(output) => Err(refused(&message(&output.stderr))),
        Err(error) => Err(no_fusermount(&error)),
    }
}

/// The error message of `fusermount3`, without its name.
fn message(stderr: &[u8]) -> String {
    String::from_utf8_lossy(stderr).trim().trim_start_matches("fusermount3: ").to_owned()
}

fn no_fusermount(error: &Error) -> MountError {
    match error.kind() {
        ErrorKind::NotFound => MountError::NoFusermount,
        _ => MountError::Fusermount { why: error.to_string() },
    }
}

pub fn refused(why: &dyn std::fmt::Display) -> MountError {
    MountError::Refused { why: why.to_string() }
}

/// Replace control characters and backslashes, which have a meaning in the kernel's table.
fn sanitized(source: &str) -> String {
    source.chars().map(|c| if c == '\\' || c.is_control() { '_' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::table;
    use super::*;

    #[test]
    fn a_source_cannot_add_lines_to_the_table() {
        assert_eq!(sanitized("a:1,b:2\n\\x"), "a:1,b:2__x");
    }

    #[test]
    fn mounts_of_other_file_systems_and_missing_directories_are_not_changed() {
        let before = table::mounts();
        clear(Path::new("/proc")).unwrap();
        assert_eq!(table::mounts(), before);
        let missing = canonical(Path::new("/nowhere/at/all")).unwrap_err();
        assert!(missing.to_string().contains("mkdir -p /nowhere/at/all"), "{missing}");
        assert!(clear(Path::new("/proc/version")).unwrap_err().to_string().contains("not a directory"));
    }
}
