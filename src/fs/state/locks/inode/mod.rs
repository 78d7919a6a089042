//! The locks of one inode: held ranges, and the queue of waiting requests.
//!
//! For example, owner A holds bytes 0 to 99 exclusively, and B waits for bytes 40 to 49. When A unlocks bytes 30 to 59,
//! its lock is split into two ranges, and [`InodeLocks::grant_waiters`] gives B its lock.
//!
//! There are two *families* of locks, which never conflict with each other: POSIX locks (`fcntl(2)`), and flocks
//! (`flock(2)`). Ranges include their end.
//!
//! The `generation` of a lock is its fencing token. Tokens rise over all inodes together, so the caller passes in
//! `next_token`, the lowest token that an exclusive grant may get.
//!
//! [`held`] has the data, and changes the held ranges. [`waiters`] handles the queue, and [`check`] verifies the
//! invariants. All three use [`relations`], which compares two locks or two ranges.

mod check;
mod held;
mod relations;
mod waiters;

pub use held::InodeLocks;
pub use relations::Claimant;
