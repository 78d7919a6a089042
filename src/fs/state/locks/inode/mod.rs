//! The locks of one inode: held ranges, and the queue of waiting requests.
//!
//! For example, owner A holds bytes 0 to 99 exclusively, and B waits for bytes 40 to 49. When A unlocks bytes 30 to 59,
//! its lock is split into two ranges, and B gets its lock.
//!
//! A fencing token must also exceed the earlier tokens of other inodes, which this module does not see. So the
//! functions that grant locks take `next_token`, the lowest token that an exclusive grant may get.

mod check;
mod held;
mod relations;
mod waiters;

pub use held::InodeLocks;
pub use relations::Claimant;
