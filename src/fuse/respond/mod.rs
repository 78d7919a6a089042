//! Turns the result of an operation into a reply to the kernel.
//!
//! A reply also tells the kernel what it may cache. [`cache_time`] decides for how long it may keep attributes, and
//! [`open`] whether an open file uses the page cache.

mod cache_time;
mod entries;
mod open;
mod replies;

pub use entries::{EntryReply, LookupReply};
pub use replies::{DirectoryReply, Respond, SetattrReply, WriteReply, XattrReply, log_of_killed_caller};
