//! Released paths of items that now belong to other modules.

pub mod cgroup {
    pub use keelfs_base::cgroup::{all_of, container_id, of};
}

pub mod proc {
    pub use keelfs_base::proc::{boot_id, field, processes};
}
