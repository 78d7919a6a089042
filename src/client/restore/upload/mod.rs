//! Builds the restored tree below a hidden directory, with many commands in flight.
//!
//! The tree comes from archives or from a snapshot. After the upload, one command makes it visible at the *target* of
//! the restore. If the target exists, the hidden directory is inside it, and otherwise beside it.
//!
//! An archive has a *member* for each name, and each member becomes a [task](super::tasks) that sends its commands. For
//! example, an archive has the directory `d`, and then the file `d/f`. Both tasks start at once, but the second one
//! waits until the first has learned the inode number of `d`.
//!
//! The upload keeps all names that it has created in memory, and resolves paths only there. So members may come in any
//! order, and no path in an archive can lead out of the hidden directory. A later member may replace an earlier name,
//! and an incremental backup may delete names. These rules order the tasks:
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
//! | `files` | creates, writes and links all other inodes (rule 2) |
//! | `archives` | takes the items of each archive, and finishes the tree after the last one (rules 4 and 5) |

mod archives;
mod attributes;
mod files;
mod headroom;
mod names;
mod tree;

pub use attributes::{SavedAttributes, Top};
pub use headroom::{ABOVE_QUOTA, Headroom, TOO_MANY_NAMES};
pub use tree::Upload;
