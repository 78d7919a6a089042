//! Backups: a tree as of one log entry as a tar [archive](crate::archive), and the way back.
//!
//! | part | contents |
//! |---|---|
//! | [`save`] | from a [view](crate::volume::View) of the tree to an archive |
//! | [`restore`] | from archives to a hidden directory, which one log entry makes visible |
//!
//! Deliberately absent: arguments, files of this machine, signals and the terminal. The command line has them.

pub mod restore;
pub mod save;
