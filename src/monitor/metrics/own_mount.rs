//! Whether the mount beside the node works. A mount that cannot start, or that hangs, has no metrics of its own.
//!
//! The node sends no request to the mount, because a thread that waits in a hanging mount would keep the node from
//! ending. It looks at the mount's session instead. A live mount renews its session, and replaces one that has ended. A
//! mount that no program has used has no session, so its hang stays unnoticed.

use super::text::Writer;
use crate::client::session_label;
use crate::fs::{Answer, LogIndex, Query, SessionEntry, SessionId, State};
use crate::monitor::names;
use crate::monitor::silence::is_silent;
use parking_lot::Mutex;
use std::fmt::Result;
use std::sync::OnceLock;

/// The reason of [`names::MOUNT_DOWN`] while the mount's process runs.
pub(crate) const MOUNT_IS_SILENT: &str = "its process runs, but no longer answers the cluster";

/// What the node's process knows of its mount.
pub(crate) enum OwnMount {
    /// The mount has failed, for this reason.
    Down(String),
    /// This process serves the mount, unless it hangs.
    Served(MountProcess),
    /// Somebody else has mounted the directory.
    Foreign,
}

#[derive(Clone, Copy)]
pub(crate) struct MountProcess {
    pub pid: u32,
    pub is_older_than_node: bool,
}

type Check = Box<dyn Fn() -> OwnMount + Send + Sync>;

/// The code that supervises the mount sets this. It is global, because that code is a part of the node's process, but the
/// [`Node`](crate::node::Node) knows nothing of mounts.
static CHECK: OnceLock<Check> = OnceLock::new();
/// The last mount process that was seen with a session.
static LAST_SEEN: Mutex<Option<SeenProcess>> = Mutex::new(None);

struct SeenProcess {
    pid: u32,
    /// How the label of its session begins. This is remembered, because the label has the name of the machine, which may
    /// change.
    label_start: String,
}

/// Lets the metrics report the state of the mount. `check` must not wait for the mount.
pub(crate) fn report_own_mount(check: impl Fn() -> OwnMount + Send + Sync + 'static) {
    CHECK.get_or_init(|| Box::new(check));
}

/// `log_end`: the last entry of the node's log at its start.
pub fn write(writer: &mut Writer, state: &State, log_end: LogIndex) -> Result {
    let failure = match CHECK.get().map(|check| check()) {
        Some(OwnMount::Down(why)) => Some(why),
        Some(OwnMount::Served(process)) if hangs(process, state, log_end) => Some(MOUNT_IS_SILENT.into()),
        _ => None,
    };
    writer.fault(names::MOUNT_DOWN, "1 while the mount beside this node does not work", failure)
}

/// Whether the mount has stopped renewing its session, or has not replaced a session that has ended.
fn hangs(process: MountProcess, state: &State, log_end: LogIndex) -> bool {
    let mut last_seen = LAST_SEEN.lock();
    let seen = last_seen.as_ref().filter(|seen| seen.pid == process.pid);
    let had_session = seen.is_some();
    let label_start = match seen {
        Some(seen) => seen.label_start.clone(),
        None => session_label(process.pid, "mount "),
    };
    // Before a power failure, another mount may have had the same process id, and its session may still exist.
    let after = if process.is_older_than_node { SessionId(0) } else { SessionId(log_end.0) };
    let Some(session) = newest_session(state, &label_start, after) else { return had_session };
    *last_seen = Some(SeenProcess { pid: process.pid, label_start });
    is_silent(&session)
}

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
