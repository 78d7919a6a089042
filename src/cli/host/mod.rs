//! How this machine starts keelfs: its `/etc/fstab`, its service manager, and its container engines.

pub mod containers;
pub mod dead_mounts;
pub mod fstab;
pub mod manager;
pub mod workloads;
