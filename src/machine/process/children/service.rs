//! Recognizes the process of a node or a mount by its command line in `/proc`. A *service* here is what such a process
//! provides, and not a unit of systemd.
//!
//! In another mount namespace, the same path may lead to another directory. So data directories are compared by device
//! and inode. Paths are compared only if the other process is in our mount namespace.

use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxFlags, fstat, openat, openat2, stat, statx};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Both paths are absolute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Service {
    /// The node with this data directory.
    Node(PathBuf),
    Mount {
        path: PathBuf,
        cluster: Uuid,
    },
    /// Any node in our mount namespace, even one that takes its data directory from a settings file.
    AnyNode,
    /// Any mount in our mount namespace, whoever has started it.
    AnyMount,
}

pub(super) fn serves(pid: u32, service: &Service) -> bool {
    // Read the command line only of keelfs processes. The read waits while the process maps or unmaps memory, and an
    // unrelated process may do that for ever, if it maps a file on a mount that hangs.
    if !is_named_keelfs(pid) && !runs_program(pid, Path::new("/proc/self/exe")) {
        return false;
    }
    let Ok(line) = fs::read(format!("/proc/{pid}/cmdline")) else { return false };
    let argv: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
    match (service_of(&argv), service) {
        (Some(Service::Node(named)), Service::Node(data)) => is_same_directory(pid, &named, data),
        // Mount points are compared as paths, because a dead mount cannot be accessed.
        (Some(named @ Service::Mount { .. }), wanted @ Service::Mount { .. }) => {
            named == *wanted && sees_our_mounts(pid)
        }
        (_, Service::AnyNode) => matches!(argv[..], [_, b"serve", ..]) && sees_our_mounts(pid),
        (_, Service::AnyMount) => matches!(argv[..], [_, b"mount", ..]) && sees_our_mounts(pid),
        _ => false,
    }
}

/// Whether `named`, a path as process `pid` sees it, leads to our directory `data`.
fn is_same_directory(pid: u32, named: &Path, data: &Path) -> bool {
    let identity = |stat: rustix::fs::Stat| (stat.st_dev, stat.st_ino);
    match (seen_by(pid, named).map(identity), stat(data).map(identity)) {
        (Ok(theirs), Ok(ours)) => theirs == ours,
        // A directory was deleted or is not accessible: only the paths can be compared.
        _ => {
            let named = if named.is_relative() {
                fs::read_link(format!("/proc/{pid}/cwd")).map(|cwd| cwd.join(named))
            } else {
                Ok(named.to_owned())
            };
            let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
            named.is_ok_and(|named| sees_our_mounts(pid) && resolved(&named) == resolved(data))
        }
    }
}

fn seen_by(pid: u32, path: &Path) -> rustix::io::Result<rustix::fs::Stat> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    if path.is_relative() {
        return stat(Path::new(&format!("/proc/{pid}/cwd")).join(path));
    }
    let root = openat(CWD, format!("/proc/{pid}/root"), flags | OFlags::DIRECTORY, Mode::empty())?;
    // Absolute links must start at the root of the process, not at ours.
    fstat(openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT)?)
}

/// Only root may look up the mount namespace of another user's process. If the lookup is denied, it is harmless to
/// assume the same namespace, because we may not send signals to such a process either.
fn sees_our_mounts(pid: u32) -> bool {
    let theirs = match fs::read_link(format!("/proc/{pid}/ns/mnt")) {
        Err(why) if why.kind() == std::io::ErrorKind::PermissionDenied => return true,
        theirs => theirs.ok(),
    };
    theirs.is_some() && theirs == fs::read_link("/proc/self/ns/mnt").ok()
}

fn is_named_keelfs(pid: u32) -> bool {
    fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name.starts_with(b"keelfs"))
}

fn runs_program(pid: u32, file: &Path) -> bool {
    let Some(wanted) = cached_identity(file) else { return false };
    cached_identity(Path::new(&format!("/proc/{pid}/exe"))) == Some(wanted)
}

/// Uses only attributes that the kernel has in memory: reading others would block if the file is on a mount that hangs.
fn cached_identity(path: &Path) -> Option<((u32, u32), u64)> {
    let stat = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok()?;
    let device = (stat.stx_dev_major, stat.stx_dev_minor);
    Some((device, stat.stx_ino))
}

/// Recognizes `keelfs serve --data DIR` and `keelfs mount --own-session NODES DIR --cluster UUID`. Whenever keelfs
/// starts a mount's process, it passes `--own-session` and the next two arguments in this order. A mount without
/// `--cluster` was not started by `keelfs cluster` or `keelfs serve`.
fn service_of(argv: &[&[u8]]) -> Option<Service> {
    let path = |arg: &[u8]| PathBuf::from(OsStr::from_bytes(arg));
    match (*argv.get(1)?, *argv.get(2)?) {
        (b"serve", _) => {
            let at = argv.iter().position(|arg| *arg == b"--data" || arg.starts_with(b"--data="))?;
            let data = argv.get(at)?.strip_prefix(b"--data=").or_else(|| argv.get(at + 1).copied())?;
            Some(Service::Node(path(data)))
        }
        (b"mount", b"--own-session") => {
            let at = argv.iter().position(|arg| *arg == b"--cluster")?;
            let cluster = std::str::from_utf8(argv.get(at + 1)?).ok()?.parse().ok()?;
            let mount_point = path(argv.get(4)?);
            Some(Service::Mount { path: mount_point, cluster })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_service_is_recognised_by_its_arguments() {
        let service = |line: &'static str| service_of(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let node = Some(Service::Node("/d/node-1".into()));
        assert_eq!(service("/usr/bin/keelfs serve --data /d/node-1 --mount /m"), node);
        assert_eq!(service("keelfs serve --own-session --data=/d/node-1"), node);
        let mount =
            "keelfs mount --own-session 127.0.0.1:1,127.0.0.1:2 /m --cluster 00000000-0000-0000-0000-000000000007";
        assert_eq!(service(mount), Some(Service::Mount { path: "/m".into(), cluster: Uuid::from_u128(7) }));
        assert_eq!(service("keelfs mount --own-session 127.0.0.1:1 /m --source keelfs"), None, "without a cluster");
        assert_eq!(service("keelfs mount 127.0.0.1:1 /m"), None);
        assert_eq!(service("keelfs serve"), None);
    }

    #[test]
    fn the_program_is_recognised_by_its_name_or_by_its_file() {
        let (sleep, tmp) = (Path::new("/usr/bin/sleep"), tempfile::tempdir().unwrap());
        let recognised = |name: &str| {
            let program = tmp.path().join(name);
            std::os::unix::fs::symlink(sleep, &program).unwrap();
            let mut other = Command::new(&program).arg("60").spawn().unwrap();
            let pid = other.id();
            // `spawn` may return before execve(2) has set the name of the child.
            while fs::read(format!("/proc/{pid}/cmdline")).unwrap().is_empty() {
                std::thread::yield_now();
            }
            let found =
                (is_named_keelfs(pid), runs_program(pid, sleep), runs_program(pid, Path::new("/proc/self/exe")));
            other.kill().unwrap();
            other.wait().unwrap();
            found
        };
        assert_eq!(recognised("keelfs-2"), (true, true, false));
        assert_eq!(recognised("not-keelfs"), (false, true, false));
        assert!(runs_program(std::process::id(), Path::new("/proc/self/exe")));
    }
}
