//! Backup and restore.

mod archives;
mod disk;
mod round_trips;
mod trees;
