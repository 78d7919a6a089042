//! Locks: `flock`, `fcntl` and open file description locks.
//!
//! The cluster keeps the locks, so they hold on all mounts. For example, `flock(fd, LOCK_EX)` becomes the command
//! `Lock`. If another owner holds the lock, the cluster queues the request, and the mount waits until a query shows the
//! grant.
//!
//! Closing a file must end its locks, which takes a log entry. But most files are never locked, and the mount's [lock
//! table](crate::locks) saves that entry for them. The table also saves the entry for an unlock by an owner without
//! locks, which some libraries send after each refused try.
//!
//! Locks end with the session that took them. The handle through which a lock was taken then fails with `EIO`, and the
//! program must open the file again. Its changes of other files are refused too ([fencing](super::fencing)).
//!
//! | module | subject |
//! |---|---|
//! | [`calls`] | where the kernel's requests enter: test, lock and unlock |
//! | [`acquire`] | the attempts to get a lock, until one has a final outcome |
//! | [`attempt`] | one attempt in flight, and how it is undone if the caller is killed |
//! | [`submit`] | sending the command of an attempt |
//! | [`queued`] | the wait for the grant, and its end by a signal |
//! | [`release`] | ending the locks of a closed file |
//! | [`claims`], [`lmdb`] | the index files of SQLite and LMDB, whose locks the mount keeps itself |

mod acquire;
mod attempt;
mod calls;
mod claims;
mod lmdb;
mod queued;
mod release;
mod request;
mod submit;

pub use request::LockRequest;
