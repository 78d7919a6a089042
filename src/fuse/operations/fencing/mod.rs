//! Refuses the changes of a program that has lost a lock.
//!
//! A lock ends with the mount's session, but its holder keeps running. For example, a program locks `db.lock`, and a
//! partition ends the session. Another machine takes the lock. When the network is back, the mount opens a new session,
//! and the program's next write to `db` must fail.
//!
//! A [*holder*](crate::fencing::holders) is a process that relies on a lock of this mount. When the session of that
//! lock ends, the lock is *lost*, and the mount refuses, or *fences*, the changes in this table. A *handle* is an open
//! file. *Pages* are what a program has changed through a mapping, and what the kernel later writes back.
//!
//! | fenced | until | checked in |
//! |---|---|---|
//! | the changes of a holder of a lost lock | it has unlocked or closed the locked file | [`changes`] |
//! | changes through a handle that this holder had open, unless a new lock is taken through that handle | the handle is closed | [`changes`] |
//! | the pages of a file that this holder [has mapped](crate::fencing::open_files), and new locks on that file | it has unmapped and closed that file | [`pages`] |
//! | the pages of a command that `keelfs lock` kills | the command has ended | [`pages`] |
//!
//! [`changes`] and [`pages`] ask [`inspection`] whether a process relies on a lost lock. [`release`] removes the
//! records of a closed handle. [`lost_changes`] deals with another loss: of changes that write-behind had queued.

mod changes;
mod failure;
mod inspection;
mod lost_changes;
mod pages;
mod release;

pub(super) use changes::Permit;
pub(super) use pages::PagesError;
