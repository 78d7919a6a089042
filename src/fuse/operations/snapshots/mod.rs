//! `.snapshots`: the snapshots of a directory, shown as a directory in it. The cluster has no such directory; the mount
//! makes it up.
//!
//! For example, `docs/.snapshots/monday/report` is the file `docs/report` in the snapshot `monday`. The inodes outside
//! of snapshots are called *live*. The kernel knows `.snapshots` and all inodes in it by made-up numbers, called
//! [*aliases*](crate::files::alias). An [`Alias`](crate::files::alias::Alias) has two fields: the cluster's inode
//! `ino`, and the live directory `entered`, through whose `.snapshots` that inode was reached. In the example, they are
//! `report` and `docs`. For `.snapshots` itself, both are `docs`.
//!
//! No listing contains `.snapshots`. Only a lookup finds it, and only if the directory has no real entry of that name.
//! Programs can still use the name for themselves. If a system call is about to create `.snapshots`, its lookup finds
//! nothing. If a program has found the made-up directory, and then changes it, as by creating a file in it, the mount
//! first creates a real directory in its place.
//!
//! [`lookup`] hands out the aliases, [`queries`] answers for them, and [`attributes`] decides what they show. [`real`]
//! creates the real directory.

mod attributes;
mod lookup;
mod queries;
mod real;

pub use attributes::is_hidden;
