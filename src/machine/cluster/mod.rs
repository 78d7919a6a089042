//! A whole cluster on this machine, as `keelfs cluster` runs it for trials and tests.
//!
//! Each node is an ordinary `keelfs serve` process, and each mount is an ordinary `keelfs mount` process beside its
//! node. The subcommands keep no state in memory: the cluster's [`directory`] is enough to find everything again.
//!
//! Decision: a mount does not run in its node's process, so it outlives the node. The mount uses its own node first,
//! and the other nodes while that one is down. Cost: each request of the kernel takes one hop over loopback.

pub mod directory;
mod ports;
pub mod start;
pub mod status;
pub mod stop;
