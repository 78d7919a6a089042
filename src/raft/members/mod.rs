//! What a node knows about the members of its cluster, and the decisions that follow from it.
//!
//! Raft only asks whether a majority responds. But a member may also have lost its disk, be full, or lag far behind.
//! For example, removing one of three voters stops the cluster if another one is down, so the leader refuses that
//! change.
//!
//! * [`voters`] computes majorities. [`progress`] and [`catching_up`] tell how much of the log each member has, and
//!   [`recent_commits`] how much it should have.
//! * [`admission`] keeps a node with a lost or outdated disk from voting.
//! * [`changes`] decides which changes of the membership are safe.
//! * [`connectivity`] knows which members this node reaches.
//! * [`disks`] decides whether the members have space for a command.
//! * [`distances`] knows how far away the members are.
//! * [`downtime`] lets a new leader learn from the members how much time has passed without a leader.
//! * [`retention`] says which file data this node must keep. Some nodes, the *witnesses*, keep only recent data.

pub mod admission;
pub mod catching_up;
pub mod changes;
pub mod connectivity;
pub mod disks;
pub mod distances;
pub mod downtime;
pub mod progress;
pub mod recent_commits;
pub mod retention;
pub mod voters;
