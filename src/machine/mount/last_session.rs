//! Lets a starting node find out that its previous mount has died, and which session that mount has left behind.
//!
//! After a power failure, a service asks for the lock that it held in the previous boot. The cluster cannot tell that
//! the holder is dead, and would first give it time to reconnect. So the node's mount records its session in the data
//! directory, and the next start of the node reports that session as [dead](keelfs_node::Node::end_dead_session).
//!
//! The record alone proves nothing: the data directory may have been copied or moved, and the mount may still run. So
//! the record also names the mount's *place*: the cluster, the [computer], and the root directory. And while the mount
//! lives, even paused or cut off, it holds a lock on one byte of that root directory. The mount is dead if the place is
//! that of the node, and the byte is not locked:
//!
//! | the node starts | what it finds | dead |
//! |---|---|---|
//! | after a reboot, or in a restarted container | the same place, and no lock | yes |
//! | after a reboot, on hardware that does not identify itself | another computer | unknown |
//! | again, while its mount keeps running | the lock | no |
//! | on a cloned machine | another computer | unknown |
//! | in a copy of a container | another root directory, or the lock | unknown, or no |
//!
//! The lock is on the root directory, because an open file in the data directory would keep that disk busy.
//!
//! Nothing here is synced, and no error is reported: with an old record or none, the cluster only waits as usual.

use crate::host::computer;
use keelfs_fs::SessionId;
use keelfs_proxy::Proxy;
use keelfs_raft::pauses::until_next;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use uuid::Uuid;

/// By this variable, a node names the file of the record to its mount. It is no flag, because after a downgrade of the
/// package, a running node starts the earlier program.
pub(super) const FILE_VARIABLE: &str = "KEELFS_SESSION_FILE";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// For the node, before it starts its mount.
pub fn find_dead(file: &Path, cluster: Uuid) -> Option<SessionId> {
    let Ok(text) = fs::read_to_string(file) else {
        // The newline allocates a block, so that the record fits even if the disk becomes full.
        let _ = fs::write(file, "\n");
        return None;
    };
    let (number, recorded_place) = text.lines().next()?.split_once(' ')?;
    let session = SessionId(number.parse().ok()?);
    let root = File::open("/").ok()?;
    let is_same_place = recorded_place == place(cluster, &root)?;
    let is_locked = is_locked(&root, byte_of(cluster, session)).ok()?;
    (is_same_place && !is_locked).then_some(session)
}

/// For the mount.
pub(super) async fn keep_recording(proxy: Proxy, cluster: Uuid) {
    let Some(file) = std::env::var_os(FILE_VARIABLE).map(PathBuf::from) else { return };
    // The locks last as long as this file is open.
    let Ok(root) = File::open("/").map(Arc::new) else { return };
    let mut recorded = SessionId(0);
    loop {
        until_next(POLL_INTERVAL).await;
        let session = proxy.live_session();
        if session > recorded {
            recorded = session;
            let file = file.clone();
            let root = root.clone();
            let _ = spawn_blocking(move || record(&file, cluster, &root, session)).await;
        }
    }
}

/// Only the node creates the file: a mount can outlive its node, and must not put files into a directory that was
/// emptied for a new node.
fn record(file: &Path, cluster: Uuid, root: &File, session: SessionId) -> Option<()> {
    lock(root, byte_of(cluster, session)).ok()?;
    let line = format!("{} {}\n", session.0, place(cluster, root)?);
    OpenOptions::new().write(true).open(file).ok()?.write_all(line.as_bytes()).ok()
}

fn place(cluster: Uuid, root: &File) -> Option<String> {
    let directory = root.metadata().ok()?;
    Some(format!("{cluster} {} {}:{}", computer::identity()?, directory.dev(), directory.ino()))
}

/// The offset of a session's byte, which must not be negative. Mounts of several clusters may have equal session ids.
fn byte_of(cluster: Uuid, session: SessionId) -> i64 {
    let (_, random) = cluster.as_u64_pair();
    (random ^ session.0).cast_signed() & i64::MAX
}

fn lock(root: &File, offset: i64) -> io::Result<()> {
    control_byte(root, offset, libc::F_OFD_SETLK, libc::F_RDLCK).map(drop)
}

fn is_locked(root: &File, offset: i64) -> io::Result<bool> {
    let conflict = control_byte(root, offset, libc::F_OFD_GETLK, libc::F_WRLCK)?;
    Ok(conflict != libc::F_UNLCK)
}

/// Returns the type of lock in the result of fcntl(2).
fn control_byte(root: &File, offset: i64, command: i32, lock_type: i32) -> io::Result<i32> {
    let mut range =
        libc::flock { l_type: lock_type as i16, l_whence: libc::SEEK_SET as i16, l_start: offset, l_len: 1, l_pid: 0 };
    // SAFETY: both commands take a pointer to a `flock`, and use it only during the call.
    let result = unsafe { libc::fcntl(root.as_raw_fd(), command, &raw mut range) };
    if result == 0 { Ok(range.l_type.into()) } else { Err(io::Error::last_os_error()) }
}
