//! The locks of one inode: held ranges, and the queue of waiting requests.
//!
//! For example, owner A holds bytes 0 to 99 exclusively, and B waits for bytes 40 to 49. When A unlocks bytes 30 to 59,
//! its lock is split into two ranges, and [`InodeLocks::grant_waiters`] gives B its lock.
//!
//! There are two *families* of locks, which never conflict with each other: POSIX locks (`fcntl(2)`), and flocks
//! (`flock(2)`). Ranges include their end. An *owner* is the kernel's number for whoever has taken a lock, such as a
//! process. That number is unique only within a session, so a [`Claimant`] pairs the owner with its session.
//!
//! Each exclusive grant gets a new fencing token, which the code calls the `generation` of the lock. A token must also
//! exceed the earlier tokens of other inodes, which this module does not see. So the functions that grant locks take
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
