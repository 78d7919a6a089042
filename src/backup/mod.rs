//! Saves a tree into a tar [archive](crate::archive), and restores a tree from archives or from a snapshot.
//!
//! For example, `keelfs backup` asks a node for a view at the log entry 500, and writes all files of that view into an
//! archive, while programs go on changing the live tree. The next night, it writes an *increment*: an archive with only
//! what the entries after 500 have changed. A full backup and its increments form a chain.
//!
//! Invariants:
//!
//! * An archive shows the tree as of one log entry.
//! * A restored tree becomes visible in one log entry, and only after all its archives have proved intact.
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
