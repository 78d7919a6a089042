//! Loads archives and snapshots into the tree.
//!
//! Everything is first created below a hidden directory. One log entry makes it visible, after the archive has proved
//! to be complete and intact. Whatever fails before, nothing has changed.
//!
//! | file | contents |
//! |---|---|
//! | `steps` | the commands that create one inode |
//! | `tasks`, `upload` | many of them at a time, and their order |
//! | `staging` | the hidden directory, and how it becomes visible |
//! | `snapshot` | the same from a snapshot, whose data is shared |
//! | `effects`, `preview` | what the restore of a snapshot or of archives would change |
//! | `missing`, `journals` | which of the missing names come back, and which would damage a database |
//! | `databases`, `users` | which databases run in the target, and which mounts have files open there |
//! | `member_tree`, `selection` | the names that archives leave, and one directory of them |

mod databases;
mod effects;
mod journals;
mod member_tree;
mod missing;
mod preview;
mod selection;
mod snapshot;
mod staging;
mod steps;
mod tasks;
mod upload;
mod users;

pub use databases::Databases;
pub use effects::{Effect, EffectKind};
pub use preview::Preview;
pub use selection::{Selection, Selector as Survey};
pub use staging::{Observer, Plan, Staging, bash_word};
pub use steps::drop_expiry;
pub use tasks::Failed;
pub use upload::{Top, Upload};
pub use users::mounts_with_open_files;
