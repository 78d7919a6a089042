//! The [`Adapter`] connects fuser to the mount. It negotiates with the kernel, and runs each request in a task.
//!
//! fuser has a few threads, its *event loops*, which read the kernel's requests, and call a *handler*
//! ([`requests`](super::requests)) for each. While all event loops are blocked, `df` hangs, and no process can close a
//! file or end. So a handler must not panic, and must not wait for the cluster: it passes its work to [`Adapter::run`]
//! or a variant of it. These methods block the event loop only while
//! [`FUSE_REQUESTS_MAX`](keelfs_base::limits::FUSE_REQUESTS_MAX) requests are in flight.

mod admission;
mod arrival;
mod negotiate;
mod run;
mod shared;

pub use admission::NO_DATA;
pub use shared::Adapter;
