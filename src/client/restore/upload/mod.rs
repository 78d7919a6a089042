//! An *upload* builds the restored tree below the hidden directory, from archives or from a snapshot, with many
//! commands in flight.
//!
//! Each name is entered in memory at once, and a [task](super::tasks) creates it in the cluster later. For example, an
//! archive has the directory `d`, and then the file `d/f`. Both tasks start at once, but the second one waits until the
//! first has learned the inode number of `d`.
//!
//! The upload resolves paths only in memory. So members may come in any order, and no path in an archive can lead out
//! of the hidden directory. A later member may replace an earlier name, and an increment may delete names. These rules
//! order the tasks:
//!
//! 1. A task waits until the inodes that it needs exist: its directory, and the file to which it links or writes.
//! 2. A file gets its times after its data, because writing changes them.
//! 3. The name of a file is removed only after all earlier tasks on that file have ended. If a new inode gets the name,
//!    one task does both: it removes the old name, and then creates the new one.
//! 4. Directories get their attributes after the last archive. If they had them earlier, new entries would inherit
//!    default access lists and expiries, and would change the directory's times.
//! 5. The saved deadlines are set last of all, because nothing may expire during the upload.
//!
//! | file | contents |
//! |---|---|
//! | `attributes`, `headroom` | what a restored inode gets, and how much the upload may create |
//! | `tree` | the [`Upload`], with its names and inodes in memory |
//! | `names` | adds, replaces and removes names, and creates directories (rule 3) |
//! | `expiries` | which expiries the inodes get |
//! | `files` | creates, writes and links all other inodes (rule 2) |
//! | `archives` | takes the items of each archive, and finishes the tree after the last one (rules 4 and 5) |

mod archives;
mod attributes;
mod expiries;
mod files;
mod headroom;
mod names;
mod tree;

pub use attributes::{SavedAttributes, Top};
pub use headroom::{Headroom, above_quota, too_many_names};
pub use tree::{ExpiryRules, Upload};
