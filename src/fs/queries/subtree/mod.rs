//! One directory as the whole tree, for a client whose certificate is scoped to that directory.
//!
//! For example, a certificate is scoped to `/tenants/a`, which is inode 50. The client knows that directory as
//! `Ino::ROOT`. Its node passes each command and query through a [`Subtree`], which replaces the root by 50, and
//! refuses every inode outside the directory as `NoSuchInode`. In the answer, 50 becomes the root again, and facts
//! about other clients are removed.
//!
//! In this module, "the directory" always means the directory of the certificate. The matches over commands and queries
//! are exhaustive, so a new command or query needs a decision here.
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
