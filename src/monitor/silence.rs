//! Tells the session of a dead or hanging client from that of an idle one.

use keelfs_base::limits::SESSION_TTL_NS;
use keelfs_base::timing::IDLE_SILENCE_MAX;
use keelfs_fs::SessionEntry;
use std::time::Duration;

/// A client with locks renews its session within the session's lifetime. A mount without locks may be idle, and then
/// renews much more seldom.
pub(super) fn is_silent(session: &SessionEntry) -> bool {
    let has_locks = session.locked > 0;
    let limit = if has_locks { Duration::from_nanos(SESSION_TTL_NS) } else { IDLE_SILENCE_MAX };
    let since_last_request = Duration::from_nanos(session.idle_ns);
    since_last_request >= limit
}
