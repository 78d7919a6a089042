//! Whether the mount of `keelfs serve --mount` works. The node reports this, because a mount that cannot start, or that
//! hangs, cannot serve metrics.
//!
//! The node sends no request to the mount, because a thread that waits in a hanging mount would keep the node from
//! ending. The node looks at the mount's session instead. A mount that no program has used yet has no session, so a
//! hang of such a mount stays unnoticed.

use super::text::Writer;
use crate::names;
use crate::silence::is_silent;
use keelfs_client::session_label;
use keelfs_fs::{Answer, LogIndex, Query, SessionEntry, SessionId, State};
use parking_lot::Mutex;
use std::fmt::Result;
use std::sync::OnceLock;

pub const MOUNT_IS_SILENT: &str = "its process runs, but no longer answers the cluster";

pub enum OwnMount {
    Down(String),
    /// The mount has a running process, which may work or hang.
    Served(MountProcess),
    /// Somebody else has mounted the directory.
    Foreign,
}

#[derive(Clone, Copy)]
pub struct MountProcess {
    pub pid: u32,
    /// The node found this process running, and has not started it.
    pub is_older_than_node: bool,
}

type Check = Box<dyn Fn() -> OwnMount + Send + Sync>;

/// The code that supervises the mount cannot pass this function through the `Node`, which knows nothing of mounts.
static CHECK: OnceLock<Check> = OnceLock::new();
/// The last mount process that was seen with a session.
static LAST_SEEN: Mutex<Option<SeenProcess>> = Mutex::new(None);

struct SeenProcess {
    pid: u32,
    /// How the label of its session begins. The machine may be renamed later, while the label keeps the old name.
    label_start: String,
}

/// Lets the metrics report the state of the mount. `check` must not wait for the mount.
pub fn report_own_mount(check: impl Fn() -> OwnMount + Send + Sync + 'static) {
    CHECK.get_or_init(|| Box::new(check));
}

/// `log_end_at_start` is the last index that the node's log had when the node started.
pub fn write(writer: &mut Writer, state: &State, log_end_at_start: LogIndex) -> Result {
    let failure = match CHECK.get().map(|check| check()) {
        Some(OwnMount::Down(why)) => Some(why),
        Some(OwnMount::Served(process)) if hangs(process, state, log_end_at_start) => Some(MOUNT_IS_SILENT.into()),
        _ => None,
    };
    writer.fault(names::MOUNT_DOWN, "1 while the mount beside this node does not work", failure)
}

/// Whether the mount has stopped renewing its session, or has not replaced a session that has ended.
fn hangs(process: MountProcess, state: &State, log_end_at_start: LogIndex) -> bool {
    let mut last_seen = LAST_SEEN.lock();
    let seen = last_seen.as_ref().filter(|seen| seen.pid == process.pid);
    let had_session = seen.is_some();
    let label_start = match seen {
        Some(seen) => seen.label_start.clone(),
        None => session_label(process.pid, "mount "),
    };

    // After a power failure, the session of an earlier mount may still exist, with the same process id in its label.
    // The id of a session tells the two apart, because it is the log index at which the session was opened. For a mount
    // that is older than the node, no such limit is known.
    let after = if process.is_older_than_node { SessionId(0) } else { SessionId(log_end_at_start.0) };
    let Some(session) = newest_session(state, &label_start, after) else {
        // A mount that never had a session is only unused. One that had a session should have opened a new one.
        return had_session;
    };
    *last_seen = Some(SeenProcess { pid: process.pid, label_start });
    is_silent(&session)
}

/// The state lists its sessions in pages, the oldest first.
fn newest_session(state: &State, label_start: &str, mut after: SessionId) -> Option<SessionEntry> {
    let mut newest = None;
    while let Ok(Answer::Sessions(page)) = state.answer(&Query::Sessions { after, limit: u32::MAX })
        && let Some(last) = page.last()
    {
        after = last.session;
        newest = page.into_iter().rfind(|session| session.label.starts_with(label_start)).or(newest);
    }
    newest
}
