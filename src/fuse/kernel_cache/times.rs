//! The times on which the mount relies, because the kernel does not say when a thread has processed a reply.

use std::time::Duration;

/// How long a thread is given to process a reply, where the mount cannot tell and so always waits that long.
pub const PROCESS_TIME: Duration = Duration::from_millis(20);
/// The same, where a mistake would leave old pages, and for the replay process, which says when it is done.
pub const LATE_TIME: Duration = Duration::from_secs(1);
/// The same, where the thread then clears a part of a page, which a store through a mapping would write back.
pub const CLEAR_TIME: Duration = Duration::from_secs(10);
/// How long attributes must stay the same before the kernel may cache them. By then it has processed all earlier
/// replies.
pub const SETTLE_TIME: Duration = Duration::from_millis(250);
