//! A whole cluster on this machine, as `keelfs cluster` runs it for trials and tests.
//!
//! For example, `keelfs cluster start` creates a [`directory`] with the data of each node, [`start`]s the processes,
//! and exits. Later commands show their [`status`], or [`stop`] them.
//!
//! Each node is an ordinary `keelfs serve` process without a terminal. Each mount is an ordinary `keelfs mount`
//! process beside its node. The subcommands start, watch and end these processes. They keep no state in memory: the
//! cluster's directory is enough to find everything again.
//!
//! Decision: a mount does not run in its node's process, so it outlives the node. The mount uses its own node first,
//! and the other nodes while that one is down. Cost: each request of the kernel takes one hop over loopback.

pub mod directory;
mod ports;
pub mod start;
pub mod status;
pub mod stop;
