//! Backups.

pub mod archive;
pub mod restore;
pub mod save;
