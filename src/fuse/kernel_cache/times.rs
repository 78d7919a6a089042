//! How long the mount gives a thread to process a reply. The kernel does not report that, so where the order of replies
//! matters, the mount assumes one of these limits.

use std::time::Duration;

/// The usual limit. Other requests often wait for this whole time, so it is short.
pub const PROCESS_TIME: Duration = Duration::from_millis(20);
/// A longer limit, for cases in which too short a limit would leave outdated pages in the page cache. It also applies
/// to the [replay process](crate::replay), which reports the end of each call, and so ends the wait early.
pub const LATE_TIME: Duration = Duration::from_secs(1);
/// The limit for the reply to an `fallocate` that has made a hole. It is the longest, because a mistake loses data: the
/// thread zeroes that range of the cached pages, and a store through a mapping would write those zeros back.
pub const CLEAR_TIME: Duration = Duration::from_secs(10);
/// How long an inode's attributes must stay the same before the kernel may cache them. By then, the replies with
/// earlier attributes are taken to be processed.
pub const SETTLE_TIME: Duration = Duration::from_millis(250);
