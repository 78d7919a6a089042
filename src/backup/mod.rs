//! Saves a tree into a tar [archive](keelfs_archive). [`restore`](keelfs_client::restore) loads it again.
//!
//! For example, `keelfs backup` writes all files of a view as of log entry 500 into an archive, while programs go on
//! changing the live tree. That archive is a full backup. The next night, the command writes an *increment*: an archive
//! with only what the entries after 500 have changed. A full backup and its increments form a *chain*.
//!
//! Invariant: an archive shows the tree as of one log entry.
//!
//! | part | contents |
//! |---|---|
//! | [`source`] | what a backup reads: a [view](keelfs_proxy::View), a snapshot, or the disk of a stopped node |
//! | [`save`] | writes the tree of a source into an archive |
//! | [`series`] | the directory in which nightly backups keep their chains |
//! | [`verify`] | checks whether archives and chains can be restored |
//! | [`nightly`] | the rules of the nightly backup |
//!
//! Deliberately absent: arguments, settings of this machine, signals and the terminal. The command line has them.

pub mod nightly;
pub mod save;
pub mod series;
pub mod source;
pub mod verify;
