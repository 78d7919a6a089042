//! How long the mount gives a thread to process a reply.
//!
//! A reply takes effect in the kernel only when its thread next runs, and the kernel does not say when that was. So
//! where the order of replies matters, the mount assumes one of these limits.

use std::time::Duration;

/// The usual limit. It is short, because the mount cannot tell when the thread is done, and so waits for all of it.
pub const PROCESS_TIME: Duration = Duration::from_millis(20);
/// The limit where a mistake would leave outdated pages, and for the replay process, which says when it is done.
pub const LATE_TIME: Duration = Duration::from_secs(1);
/// The limit for a thread that has made a hole, and then fills a part of a cached page with zeros. A store through a
/// mapping would write those zeros back to the file.
pub const CLEAR_TIME: Duration = Duration::from_secs(10);
/// How long attributes must stay the same before the kernel may cache them. By then it has processed all earlier
/// replies.
pub const SETTLE_TIME: Duration = Duration::from_millis(250);
