//! What runs on this machine around keelfs: its `/etc/fstab`, systemd, and the container engines. These modules find
//! facts and carry out steps. Their callers decide what to do.
//!
//! * What should be mounted: [`export`], [`fstab`], [`mounts`]. The mount options for containers: [`containers`].
//! * What the kernel shows: [`computer`], [`mount_table`], [`mount_users`], [`workloads`].
//! * Requests to supervisors: [`manager`] and [`units`] for systemd, [`engines`] and [`swarm`] for containers.
//!
//! A mount may be dead, or wait for its cluster without a limit. So the facts come from `/proc` and from configuration
//! files, and not from requests to a mount.

pub(crate) mod computer;
pub mod containers;
pub(crate) mod engines;
pub mod export;
pub mod fstab;
pub mod manager;
pub mod mount_table;
pub(crate) mod mount_users;
pub mod mounts;
pub(crate) mod swarm;
pub(crate) mod units;
pub(crate) mod workloads;
