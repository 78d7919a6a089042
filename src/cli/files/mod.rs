//! The subcommands on the tree. They only translate between the command line and [`Client`](keelfs_client::Client).
//!
//! They use the cluster directly, so no kernel checks the permissions of files. Anybody who can connect to a node may
//! read and change all that their certificate allows; `cli::access` only prevents mistakes. New files belong to the
//! user who runs the subcommand.

pub mod backup;
pub mod contents;
pub mod cp;
mod input;
pub mod names;
pub mod nightly;
pub mod quota;
pub mod restore;
pub mod snapshot;
pub mod stat;
pub mod ttl;
pub mod verify;
