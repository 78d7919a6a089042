//! Loads archives into the tree.
//!
//! Everything is first created below a hidden directory. One log entry makes it visible, after the archive has proved
//! to be complete and intact. Whatever fails before, nothing has changed.
//!
//! | file | contents |
//! |---|---|
//! | `steps` | the commands that create one inode |
//! | `tasks`, `upload` | many of them at a time, and their order |
//! | `staging` | the hidden directory, and how it becomes visible |

mod staging;
mod steps;
mod tasks;
mod upload;

pub use staging::{Plan, Staging};
pub use tasks::Failed;
pub use upload::{Top, Upload};
