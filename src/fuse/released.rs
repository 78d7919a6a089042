//! Import paths of earlier releases, kept so that programs that use the library still compile. New code should avoid
//! them, and import each item from the place that its `pub use` below names.

pub mod cgroup {
    pub use keelfs_base::cgroup::{all_of, container_id, of};
}

pub mod proc {
    pub use keelfs_base::proc::{boot_id, field, processes};
}
