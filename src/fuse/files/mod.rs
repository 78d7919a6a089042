//! The files and directories that programs use through this mount.
//!
//! | module | contents |
//! |---|---|
//! | `handles` `alias` | which inodes the kernel knows or has open; their numbers in snapshots |
//! | `overlay` | the order between writes and mapped pages |
//! | `closes` | the reports of files that were closed after a change |
//! | `prefetch` | when a directory is read ahead |

pub mod alias;
pub mod closes;
pub mod handles;
pub mod overlay;
pub mod prefetch;
