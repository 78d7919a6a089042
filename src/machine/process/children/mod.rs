//! Starts, finds and ends the processes of nodes and mounts on this machine.
//!
//! These processes are detached from the terminal, and outlive the subcommand that has started them. So a later
//! subcommand, such as `keelfs cluster stop`, searches `/proc` for their command lines.

mod daemon;
mod detached;
mod service;

pub use daemon::{Daemon, end, reload_all};
pub use detached::{Detached, detach_from_terminal, last_lines, withhold_descriptors};
pub use service::Service;
