//! How long the mount gives a thread to process a reply.
//!
//! A thread that has sent a FUSE request sleeps until the mount replies. The reply takes effect in the kernel only when
//! that thread next runs, and the kernel does not say when that was. So where the order of replies matters, the mount
//! assumes that a reply is processed within one of these limits.

use std::time::Duration;

/// The usual limit. Other requests often wait for this whole time, so it is short.
pub const PROCESS_TIME: Duration = Duration::from_millis(20);
/// A longer limit, for cases in which too short a limit would leave outdated pages in the page cache. It also applies
/// to the [replay process](crate::replay), which reports the end of each call, and so ends the wait early.
pub const LATE_TIME: Duration = Duration::from_secs(1);
/// The limit for the reply to an `fallocate` that has made a hole. The thread then fills that range of the cached pages
/// with zeros, even if they have newer data by then. This limit is the longest, because a mistake loses data: a store
/// through a mapping would write those zeros back to the file.
pub const CLEAR_TIME: Duration = Duration::from_secs(10);
/// How long an inode's attributes must stay the same before the kernel may cache them. By then, the replies with
/// earlier attributes are taken to be processed.
pub const SETTLE_TIME: Duration = Duration::from_millis(250);
