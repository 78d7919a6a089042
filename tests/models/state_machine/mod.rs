//! The state machine `keelfs_fs` alone, without a cluster.

mod arbitrary;
mod golden;
mod model;

// What the tests use: a second implementation to compare with, and a replica.
mod naive;
mod world;
