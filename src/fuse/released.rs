//! Earlier paths of items that are now in the crate `base`, kept for programs that use the library.

pub mod cgroup {
    pub use keelfs_base::cgroup::{all_of, container_id, of};
}

pub mod proc {
    pub use keelfs_base::proc::{boot_id, field, processes};
}
