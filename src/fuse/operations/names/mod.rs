//! Names on a mount: lookup, create, remove, rename, link.
//!
//! In a sticky directory, the right to remove a name depends on the file at the name, and other mounts may replace that
//! file at any time. For example, `rm note` finds inode 7, and sends `Unlink { name: "note", expected: Some(7), .. }`.
//! If another mount has meanwhile renamed inode 8 to `note`, the cluster refuses the command as `Raced`. The mount then
//! looks up the name again, checks the caller's right against inode 8, and sends a new command.
//!
//! Invariants:
//!
//! * A command that removes or replaces a name contains the inode that was seen at the name, so it affects no other.
//! * The first lookup may use the *nearest* state, that of the connected node, which may be stale. That is safe,
//!   because the cluster checks the inode. After `Raced`, the lookup is linearizable.
//! * A stale state never causes `ENOENT`. Another mount may just have created the name, so a name that the nearest
//!   state lacks is looked up linearizably.
//!
//! [`remove`] and [`rename`] keep these invariants. [`lookup`], [`make`] and [`open`] return an inode to the kernel, as
//! an [`Entry`]. [`same_inode`] and [`condition`] keep a move that has lost a race from seeming to succeed.

mod condition;
mod entry;
mod lookup;
mod make;
mod open;
mod remove;
mod rename;
mod same_inode;

pub use entry::{Entry, FoundAt};
pub use open::{Created, Opened};
pub use remove::Removal;
pub use rename::RenameNodes;
