//! The checks of this machine: its disk, limits, backup, certificate, kernel and memory. They may block.

use super::finding::{Check, Finding};
use crate::mount::points::check_fuse;
use crate::nightly::settings::{self, NightlyHealth};
use crate::process::children::{Daemon, Service};
use keelfs_base::limits::{CLIENTS_MAX, OPEN_FILES_PER_CLIENT};
use keelfs_base::text::{plain, size};
use keelfs_fuse::kernel;
use keelfs_log::disk::lacks_inodes;
use keelfs_net::Keys;
use keelfs_net::keys::{EXPIRY_WARNING, valid_for};
use keelfs_node::{OPEN_FILES_WANTED, memory};
use rustix::fs::{Mode, OFlags, fdatasync, open, statvfs};
use rustix::io::{Errno, write};
use rustix::process::{Resource, getrlimit};
use std::path::Path;
use std::time::{Duration, Instant};

/// A node keeps 128 MiB in reserve and writes Raft snapshots, so with less free space than this it soon refuses
/// changes.
const SPACE_MIN_BYTES: u64 = 1 << 30;
/// Every change waits for a sync on a majority of the nodes. SSDs need 0.1 to 5 ms, hard disks about 10 ms.
const SYNC_MAX: Duration = Duration::from_millis(20);
/// The median counts, because other programs use the disk as well.
const SYNCS: usize = 15;
/// On a very slow disk, the syncs stop after this time, so that the check ends in time.
const SYNCS_TIME_MAX: Duration = Duration::from_secs(1);
const SYNC_BYTES: usize = 4096;

pub fn disk_space(data: &Path) -> Finding {
    let check = Check::DiskSpace;
    let disk = match statvfs(data) {
        Ok(disk) => disk,
        Err(why) => return check.skipped(format!("cannot read {}: {why}", data.display())),
    };
    let free = disk.f_bavail * disk.f_frsize;
    let has_enough_bytes = free >= SPACE_MIN_BYTES;
    if lacks_inodes(&disk) && has_enough_bytes {
        let found = format!("the file system of {} has no free inode", data.display());
        return check.bad(found, "find the programs that keep so many files there, with `du --inodes -x`");
    }
    let found = format!("{} free for {}", size(free), data.display());
    check.good_if(has_enough_bytes, found, "free space on this disk, or move to a larger disk (docs/disks.md)")
}

pub fn disk_sync(data: &Path) -> Finding {
    let check = Check::DiskSync;
    let times = match sync_times(data) {
        Ok(times) => times,
        // These errors come from a full or failing disk, so they affect the node too.
        Err(why @ (Errno::NOSPC | Errno::DQUOT | Errno::ROFS | Errno::IO)) => {
            let found = format!("cannot write a file in {}: {}", data.display(), plain(&why));
            return check.bad(found, "the node cannot write either: `df`, `df -i` and `dmesg` tell more");
        }
        // Any other error may only mean that this user, or this file system, cannot make a file without a name.
        Err(why) => return check.skipped(format!("cannot write a file without a name in {}: {why}", data.display())),
    };
    let median = times[times.len() / 2];
    let found = format!("{:.1} ms for a disk sync in {}", median.as_secs_f64() * 1e3, data.display());
    check.good_if(
        median <= SYNC_MAX,
        found,
        "every change waits for this: use a faster disk, or one that other programs do not load",
    )
}

/// The shortest time comes first. There is at least one.
fn sync_times(data: &Path) -> rustix::io::Result<Vec<Duration>> {
    let file = open(data, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?;
    let mut times = Vec::new();
    for _ in 0..SYNCS {
        let begun = Instant::now();
        write(&file, &[0; SYNC_BYTES])?;
        fdatasync(&file)?;
        times.push(begun.elapsed());
        if times.iter().sum::<Duration>() >= SYNCS_TIME_MAX {
            break;
        }
    }
    times.sort_unstable();
    Ok(times)
}

/// A node raises its soft limit to its hard limit, so the hard limit counts.
pub fn open_files(data: &Path) -> Finding {
    let node_of_data = data.canonicalize().ok().and_then(|data| Daemon::find(&Service::Node(data)));
    let node = node_of_data.or_else(|| Daemon::find(&Service::AnyNode));
    let (who, limit) = match node.and_then(|node| hard_limit_of_open_files(node.pid)) {
        Some(files) => ("the node", files),
        None => ("a node that is started from this shell", getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX)),
    };
    let clients = CLIENTS_MAX.min(limit as usize / OPEN_FILES_PER_CLIENT);
    let found = format!("{who} may open {limit} files, enough for {clients} clients");
    let advice = format!(
        "it needs {OPEN_FILES_WANTED}: set LimitNOFILE=524288 in its service, or raise `ulimit -Hn`, and start it again"
    );
    Check::OpenFiles.good_if(limit >= OPEN_FILES_WANTED, found, &advice)
}

fn hard_limit_of_open_files(pid: u32) -> Option<u64> {
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
    let soft_and_hard = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    soft_and_hard.split_whitespace().nth(1)?.parse().ok()
}

/// It is no fault if the nightly backup is turned off, because another machine may make the backups.
pub fn backup(is_node: bool) -> Option<Finding> {
    const ADVICE: &str = "mend the cause, and run `keelfs nightly run`";
    const HINT: &str = "this machine makes no nightly backup; turn it on with `keelfs nightly on DIR`";
    match settings::health() {
        Ok(None) => is_node.then(|| Check::Backup.good(HINT)),
        Ok(Some(NightlyHealth::Good(found))) => Some(Check::Backup.good(found)),
        Ok(Some(NightlyHealth::Bad { found, advice })) => Some(Check::Backup.bad(found, advice)),
        // A user other than root may just lack a permission.
        Err(why) if rustix::process::geteuid().is_root() => Some(Check::Backup.bad(why.message, ADVICE)),
        Err(why) => Some(Check::Backup.skipped(why.message)),
    }
}

pub fn keys(directory: Option<&Path>) -> Finding {
    let check = Check::Keys;
    let Some(directory) = directory else {
        return check.skipped("no certificate in the settings, --tls or KEELFS_TLS");
    };
    // Loading also fails for a private key that other users can read.
    let keys = match Keys::load(directory) {
        Ok(keys) => keys,
        Err(why) => {
            return check.bad(why.to_string(), "without a valid certificate, this machine cannot connect to the nodes");
        }
    };
    let role = keys.role();
    let shown = directory.display();
    let days = EXPIRY_WARNING.as_secs() / 86_400;
    match valid_for(directory, EXPIRY_WARNING) {
        Ok(()) => check.good(format!(
            "the {role} certificate in {shown} is valid for more than {days} days, and its key is private"
        )),
        // The error is not shown, because it would call the certificate expired already.
        Err(_) => check.bad(
            format!("the certificate in {shown} expires within {days} days"),
            "replace it, and those of the other machines (docs/keys.md)",
        ),
    }
}

pub fn fuse() -> Vec<Finding> {
    let check = Check::Fuse;
    let missing = check_fuse().err().map(|why| check.bad("mounts are not possible", why.message));
    let warnings = kernel::warnings().into_iter().map(|warning| check.bad("the kernel limits mounts", warning));
    let found: Vec<_> = missing.into_iter().chain(warnings).collect();
    if found.is_empty() { vec![check.good("the kernel supports all that mounts need")] } else { found }
}

/// Linux kills large processes when memory runs out, and a node is often the largest one.
pub fn memory() -> Finding {
    let Some(memory) = memory::machine() else { return Check::Memory.skipped("/proc/meminfo is missing") };
    let found = format!("{} of {} are in use", size(memory.used), size(memory.bytes));
    // With `false`, the threshold is 90 %. The lower threshold is only for callers that measure repeatedly.
    let has_warned_before = false;
    let is_nearly_used_up = memory.is_close(has_warned_before);
    Check::Memory.good_if(!is_nearly_used_up, found, "end other programs, or give the machine more memory")
}
