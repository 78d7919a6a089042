//! Restores a file or a directory from a snapshot, the *source*. The new inodes share the snapshot's data, so nothing
//! is uploaded.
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
