//! One directory as the whole tree, for a client whose certificate is scoped to that directory.
//!
//! For example, a certificate is scoped to `/tenants/a`, which is inode 50. The client knows that directory as
//! `Ino::ROOT`. Its node passes each command and query through a [`Subtree`], which replaces the root by 50, and
//! refuses every inode outside the directory as `NoSuchInode`. In the answer, 50 becomes the root again, and facts
//! about other clients are removed.
//!
//! In this module, "the directory" always means the directory of the certificate. Every inode in a command or query
//! must lie within the directory, in the state that is asked. The matches over commands and queries are exhaustive, so
//! a new command or query needs a decision here.
//!
//! * [`translate`] finds the directory, and checks and translates the inode numbers that the client sends.
//! * [`answers`] answers a query, and [`shown`] removes from the answer what the client must not see.
//! * [`admit`] checks and translates a command. [`command_rules`] says what that takes for each kind of command.
//! * [`dependent`] pairs a result with what it depends on, for caches.
//!
//! Decisions:
//!
//! * The directory is what its path refers to at the time of each request. If it is renamed, the client finds nothing
//!   until the path exists again.
//! * Inode numbers and versions are those of the whole tree. They reveal how much happens outside the directory, but
//!   nothing else.
//! * The client does not learn who has opened, created or locked something, even within the directory, because the
//!   labels of sessions name machines.

mod admit;
mod answers;
mod command_rules;
mod dependent;
mod shown;
mod translate;

#[cfg(test)]
pub(crate) use command_rules::inodes_of;
pub use command_rules::only_reads;
pub use dependent::Dependent;
pub use translate::{HasUsed, Subtree};
