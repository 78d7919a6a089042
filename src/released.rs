//! Import paths of earlier releases, kept so that programs that use the library still compile. New code should avoid
//! them, and import each item from the place that its `pub use` below names.

pub mod volume {
    pub use crate::protocol::{KIND_FIRST, fuzz_message};
    pub use crate::proxy::{Proxy as Volume, *};
    pub use crate::server::{Dispatch, Limited, Server, Traffic};
}
