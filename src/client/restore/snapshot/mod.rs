//! Restores a file or a directory from a snapshot. The new inodes share the snapshot's data, so nothing is uploaded.
//!
//! The *source* is the file or directory in the snapshot, and the *target* is the path in the live tree that gets the
//! copy. If the target is in use, the user chooses what happens ([`Existing`](crate::Existing)): the restore is
//! refused, or replaces what is there, or keeps it and adds only the *missing* names.
//!
//! | file | contents |
//! |---|---|
//! | `prepare`, `checks` | make all checks, and change nothing |
//! | `prepared` | the restore that has passed the checks, and what it would change |
//! | `partial` | which names need a copy |
//! | `run` | builds the copy under a hidden name, and puts it in place with one log entry |
//! | `library` | all these steps in one call, for programs |
//!
//! Decision: a restore makes new inodes, and never rolls the state back. So versions, inode numbers and fencing tokens
//! keep rising.

mod checks;
mod library;
mod partial;
mod prepare;
mod prepared;
mod run;
