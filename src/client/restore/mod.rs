//! Loads archives and snapshots into the tree.
//!
//! The *target* of a restore is the path in the live tree that gets the restored files. A restore takes many commands,
//! and may fail after hours, for example when the checksum at the end of an archive is wrong. Programs must never see a
//! part of its result. So a restore has these steps:
//!
//! 1. [`Plan`] looks at the target, and changes nothing.
//! 2. [`Staging`] creates a hidden directory, `.keelfs-restore-…`.
//! 3. [`Upload`] creates the whole tree below the hidden directory.
//! 4. [`Staging`] makes the tree visible with one log entry, and deletes what it has replaced.
//!
//! If anything fails before that entry, the target has not changed.
//!
//! | file | contents |
//! |---|---|
//! | `steps` | the commands that create one inode |
//! | `tasks`, `upload` | runs these commands for many inodes at a time, in a valid order |
//! | `staging` | the hidden directory, and how it becomes visible |
//! | `snapshot` | the restore from a snapshot |
//! | `effects`, `preview` | what the restore of a snapshot or of archives would change |
//! | `missing` | which names `--missing` brings back |
//! | `journals` | which names would damage a database |
//! | `databases`, `users` | which databases and other programs use the target |
//! | `omitted` | which files a rollback would delete only because the snapshot omits them |
//! | `renewed` | which files a restore would replace by a copy that expires at once |
//! | `member_tree` | which names remain after the archives of a chain |
//! | `selection` | the restore of only one directory from archives |

mod databases;
mod effects;
mod journals;
mod member_tree;
mod missing;
mod omitted;
mod preview;
mod renewed;
mod selection;
mod snapshot;
mod staging;
mod steps;
mod tasks;
mod upload;
mod users;

pub use databases::Databases;
pub use effects::{Effect, EffectKind, join};
pub use omitted::check_archive_of_snapshot;
pub use preview::Preview;
pub use renewed::{Expired, ExpiryOptions};
pub use selection::{Selection, Selector};
pub use staging::{Observer, Plan, Staging, bash_word};
pub use steps::{drop_expiry, expired_warning, is_record};
pub use tasks::{Failed, in_task};
pub use upload::{Top, Upload};
pub use users::{Tolerated, signs_of_use};

/// Files are read in pieces of this size.
pub const PIECE_BYTES: u64 = 1 << 20;
