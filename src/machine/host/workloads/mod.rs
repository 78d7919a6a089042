//! Finds the *workloads* of this machine, its containers and listed services, and the files that their processes hold.
//!
//! When a process has lost a lock or its mount, keelfs must end the whole program, which its supervisor then starts
//! again. keelfs uses cgroup v2 to find the processes that belong together, and to kill them. That works in the same
//! way for all container engines.

mod cgroups;
mod held_files;
mod processes;
mod workload;

pub use cgroups::{cgroup_count, has_cgroups};
pub use held_files::{DeviceUse, files_of, is_other_file_system, mounts_of, volume_inodes};
pub use processes::{namespace_of, program_of, start_of, table_of};
pub use workload::Workload;
