//! Backups: a tree as of one log entry as a tar archive, and the way back.
//!
//! | part | contents |
//! |---|---|
//! | [`archive`] | the format: writes backups, and reads them and other tar archives |
//! | [`save`] | from a [view](crate::volume::View) of the tree to an archive |
//! | [`restore`] | from archives to a hidden directory, which one log entry makes visible |
//!
//! Deliberately absent: arguments, files of this machine, signals and the terminal. The command line has them.

pub mod archive;
pub mod restore;
pub mod save;
