//! Turns the result of an operation into a reply to the kernel.
//!
//! The FUSE library fuser has one type for each kind of reply, and [`Respond`] is one trait for all of them.
//!
//! A reply also tells the kernel what it may cache. [`cache_time`] decides for how long it may keep attributes, and
//! [`open`] whether an open file uses the page cache. [`entries`] has the replies that give the kernel an inode at a
//! name, and [`replies`] has all others.

mod cache_time;
mod entries;
mod open;
mod replies;

pub use entries::{EntryReply, LookupReply};
pub use replies::{DirectoryReply, Respond, SetattrReply, WriteReply, XattrReply, log_of_killed_caller};
