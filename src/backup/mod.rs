//! Backups: a tree as of one log entry as a tar [archive](crate::archive), and the way back.
//!
//! | part | contents |
//! |---|---|
//! | [`source`] | a [view](crate::proxy::View), a snapshot, or the disk of a stopped node |
//! | [`save`] | from a source to an archive |
//! | [`restore`] | from archives or a snapshot to a hidden directory, which one log entry makes visible |
//! | [`series`] | a directory of chains: full backups with their increments |
//! | [`verify`] | reads archives and chains to their end |
//! | [`nightly`] | the rules of the nightly backup |
//!
//! Deliberately absent: arguments, settings of this machine, signals and the terminal. The command line has them.

pub mod nightly;
pub mod restore;
pub mod save;
pub mod series;
pub mod source;
pub mod verify;
