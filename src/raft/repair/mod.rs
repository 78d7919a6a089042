//! Damaged or missing data is replaced with intact copies of peers.
//!
//! Raft assumes that a disk keeps what was written, but disks rot, and a node that was down may lack purged entries.
//! For example, a read finds a wrong checksum in the body of entry 42. The node then fetches that body from a peer, and
//! stores it again. A peer sends only what it has applied, so a copy is always committed data.
//!
//! * [`bodies`] fetches bodies, [`install`] receives the leader's Raft snapshot, and [`state`] replaces a damaged
//!   snapshot.
//! * [`scrub`] looks for damage before a read finds it, and [`scrub_progress`] lets the scrub continue after a restart.
//! * [`compare`] notices a state that differs from those of the other nodes.
//! * [`dead_bodies`] makes space on a node that is too full to catch up.
//! * [`lost`] remembers the bodies that were missing when `keelfs recover` restarted the cluster.

pub mod bodies;
pub mod compare;
pub mod dead_bodies;
pub mod install;
pub mod lost;
pub mod scrub;
pub mod scrub_progress;
pub mod state;
