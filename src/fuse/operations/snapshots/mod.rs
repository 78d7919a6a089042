//! `.snapshots`: the snapshots of a directory, shown as a directory in it. The cluster has no such directory; the mount
//! makes it up, if its option `snapshots` asks for that.
//!
//! For example, `docs/.snapshots/monday/report` is the file `docs/report` in the snapshot `monday`. The inodes outside
//! of snapshots are called *live*. The kernel knows `.snapshots` and all inodes in it by
//! [aliases](crate::files::alias).
//!
//! No listing contains `.snapshots`. Only a lookup finds it, and only if the directory has no real entry of that name.
//! Programs can still use the name for themselves. If a system call is about to create `.snapshots`, its lookup finds
//! nothing. If a program changes the made-up directory, the mount first creates a [`real`] one in its place.

mod attributes;
mod lookup;
mod queries;
mod real;

pub use attributes::is_hidden;
