//! Backups: a tree as of one log entry as a tar [archive](crate::archive), and the way back.
//!
//! | part | contents |
//! |---|---|
//! | [`save`] | from a [view](crate::volume::View) or a snapshot to an archive |
//! | [`restore`] | from archives or a snapshot to a hidden directory, which one log entry makes visible |
//!
//! Deliberately absent: arguments, files of this machine, signals and the terminal. The command line has them.

pub mod restore;
pub mod save;
