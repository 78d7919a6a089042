//! The mount option `hard`: during an [outage](crate::outage), calls wait until the majority is back.
//!
//! Two kinds of calls must not wait:
//!
//! * `df` must answer, and so must `ls -l` of the directory above the mount. So requests about the root of the mount,
//!   or of a bind mount, get the last known answers ([`last_known`], [`xattrs`], [`unchecked`]).
//! * A killed process must be able to end ([`exits`]).
//!
//! [`substitute`] serves both kinds.

mod exits;
mod last_known;
mod substitute;
mod unchecked;
mod xattrs;

pub use substitute::FOREVER;
pub use unchecked::UNCHECKED;
