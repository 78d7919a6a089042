//! The low level of FUSE: the kernel's types and numbers, and how the mount reads and runs the kernel's requests.
//!
//! | module | contents |
//! |---|---|
//! | `errno` `translate` | conversions between the errors and types of keelfs and those of the kernel |
//! | `wire` | the fields of a request that the FUSE library fuser does not provide |
//! | `polling` `start` | how the mount avoids waking a thread: to read a request, and to run the request's task |
//! | `waiting` | how a request that waits for the cluster ends when its caller is killed |

pub mod errno;
pub mod polling;
pub mod start;
pub mod translate;
pub mod waiting;
pub mod wire;
