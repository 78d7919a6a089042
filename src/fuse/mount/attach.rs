//! Makes the mount in the kernel, and passes the open `/dev/fuse`, the *device*, to fuser.
//!
//! fuser could mount by itself, but keelfs may have to mount long before it can serve, or in another namespace.
//! Root uses `mount(2)`. Other users need the setuid program `fusermount3`.

use super::error::{DEVICE, FUSERMOUNT, MountError, refused, warn_without_effect};
use super::flags::flags;
use super::fusermount::{message, no_fusermount, receive_device};
use super::options::MountOptions;
use super::table::{FILE_SYSTEM_TYPE, WRITE_BEHIND_MARK};
use rustix::mount::{FsPickFlags, fsconfig_reconfigure, fsconfig_set_flag, fspick};
use std::ffi::CString;
use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

const SUBTYPE: &str = "keelfs";
const SELINUX: &str = "/sys/fs/selinux/enforce";

pub enum Mounter {
    Root { device: File },
    Fusermount,
}

impl Mounter {
    pub fn for_this_user() -> Result<Mounter, MountError> {
        if rustix::process::geteuid().is_root() {
            Ok(Mounter::Root { device: open_device()? })
        } else {
            Ok(Mounter::Fusermount)
        }
    }

    /// Mount at a canonical path. Returns the device.
    pub fn mount(self, path: &Path, options: &MountOptions) -> Result<OwnedFd, MountError> {
        match self {
            Mounter::Root { device } => mount_as_root(path, options, device),
            Mounter::Fusermount => mount_as_user(path, options),
        }
    }
}

fn fuse_options(options: &MountOptions) -> String {
    let mut words = vec!["default_permissions"];
    if options.allow_other {
        words.push("allow_other");
    }
    if options.write_behind.is_some() {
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

/// The kernel has one read-only flag for a file system and one for each mount of it, and `mount(2)` sets both.
///
/// The kernel refuses the calls of the [replay process](crate::replay) if either flag is set. So this clears the file
/// system's flag, and the replay process uses a private bind mount without the mount's flag. Another program could make
/// such a bind mount too, but the adapter refuses its changes.
fn keep_only_mount_read_only(path: &Path) -> rustix::io::Result<()> {
    let picked = fspick(rustix::fs::CWD, path, FsPickFlags::FSPICK_CLOEXEC)?;
    fsconfig_set_flag(&picked, "rw")?;
    fsconfig_reconfigure(&picked)
}

/// Without SELinux, the kernel would refuse the labels.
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

fn open_device() -> Result<File, MountError> {
    File::options().read(true).write(true).open(DEVICE).map_err(|error| match error.kind() {
        ErrorKind::NotFound => MountError::NoDevice,
        _ => MountError::DeviceDenied { why: error.to_string() },
    })
}

/// `fusermount3` sends the device back over the socket whose descriptor is in `_FUSE_COMMFD`. Here that is its standard
/// input.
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

/// Control characters and backslashes have a meaning in `/proc/mounts`.
fn sanitized(source: &str) -> String {
    source.chars().map(|c| if c == '\\' || c.is_control() { '_' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_cannot_add_lines_to_the_table() {
        assert_eq!(sanitized("a:1,b:2\n\\x"), "a:1,b:2__x");
    }
}
