//! The node of this machine: how it becomes a member, and how it runs as a service.
//!
//! The node itself, `keelfs_node`, only needs a data directory and options. The steps around it are here. [`join`] asks
//! the leader to add a member, and creates the data directory of that member. [`changes`] sends such requests to the
//! leader. [`serve`] loads the certificate, starts the mount and the node, and reports to systemd.

pub mod changes;
pub mod join;
pub mod serve;
