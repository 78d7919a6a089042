//! How this machine starts keelfs: its `/etc/fstab`, its service manager, and its container engines.

pub mod containers;
pub mod engines;
pub mod export;
pub mod fstab;
pub mod manager;
pub mod mount_table;
pub mod mount_users;
pub mod mounts;
pub mod swarm;
pub mod units;
pub mod workloads;
