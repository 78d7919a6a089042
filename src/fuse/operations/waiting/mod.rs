//! The mount option `hard`: during an *outage*, when the majority is lost, calls wait until it is back.
//!
//! Two kinds of calls must not wait:
//!
//! * `df` must answer meanwhile, and so must `ls -l` of the directory above the mount. Both examine the mount point. So
//!   during an outage, requests about the root of the mount, or about the root of a bind mount, get the *last known*
//!   answers, which may be outdated ([`last_known`], [`xattrs`]). The kernel may then allow an access by outdated
//!   permissions, so the mount checks the caller again later ([`unchecked`]).
//! * A killed process must be able to end meanwhile, although its exit normally waits until its locks are released and
//!   its mapped pages are written back ([`exits`]).
//!
//! [`substitute`] serves both kinds: it runs the normal work of a request, but ends the wait with a substitute result
//! during an outage.

mod exits;
mod last_known;
mod substitute;
mod unchecked;
mod xattrs;

pub use substitute::FOREVER;
pub use unchecked::UNCHECKED;
