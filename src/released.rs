//! Earlier import paths of items that now belong to other modules, kept for programs that use the library.

pub mod volume {
    pub use crate::protocol::{KIND_FIRST, fuzz_message};
    pub use crate::proxy::{Proxy as Volume, *};
    pub use crate::server::{Dispatch, Limited, Server, Traffic};
}
