//! The hidden directory of a restore: creating it, making its tree visible in one log entry, and cleaning up.
//!
//! One [`RestoreStep`] *publishes* the uploaded tree: makes it visible at the target. That command depends on the
//! target, for example `/app`:
//!
//! * If `/app` does not exist, the hidden directory is created beside it, and is *renamed* to `/app`.
//! * If `/app` is a directory, the hidden directory is created inside it. Then the two directories *exchange* their
//!   attributes and all their entries other than the hidden directory itself, which is deleted with the old entries.
//!   `/app` remains the same inode for the mounts and programs that use it, and even the root can be restored in this
//!   way.
//! * If `/app` is a directory with entries, a *merge* is tried before an exchange. A merge exchanges only the entries
//!   that differ, at any depth. A restore with `--missing` is always a merge, which only adds the names that the target
//!   lacks.
//!
//! After a failure, the error says whether the target has changed, and how to delete what is left.
//!
//! | file | step |
//! |---|---|
//! | `plan` | looks at the target, and changes nothing |
//! | `hidden` | creates the hidden directory, and begins the upload |
//! | `complete` | waits for the upload, and then runs the next two steps |
//! | `publish` | makes the tree visible |
//! | `cleanup` | deletes the hidden directory, after a success or a failure |
//!
//! [`RestoreStep`]: keelfs_fs::RestoreStep

mod cleanup;
mod complete;
mod hidden;
mod plan;
mod publish;

pub use cleanup::bash_word;
pub use complete::Observer;
pub use hidden::Staging;
pub use plan::Plan;
