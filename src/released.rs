//! Released paths of items that now belong to other modules.

pub mod volume {
    pub use crate::protocol::{KIND_FIRST, fuzz_message};
    pub use crate::server::{Dispatch, Limited, Server, Traffic};
    pub use keelfs_volume::*;
}
