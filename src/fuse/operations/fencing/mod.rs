//! Refuses the changes of a program that has [lost a lock](crate::fencing).
//!
//! | fenced | until | checked in |
//! |---|---|---|
//! | the changes of a holder of a lost lock | it has unlocked or closed the locked file | [`changes`] |
//! | changes through a handle that this holder had open, unless a new lock is taken through that handle | the handle is closed | [`changes`] |
//! | the pages of a file that this holder [has mapped](crate::fencing::open_files), and new locks on that file | it has unmapped and closed that file | [`pages`] |
//! | the pages of a command that `keelfs lock` kills | the command has ended | [`pages`] |
//!
//! [`lost_changes`] deals with the loss of changes that write-behind had queued.

mod changes;
mod failure;
mod inspection;
mod lost_changes;
mod pages;
mod release;

pub(super) use changes::Permit;
pub(super) use pages::PagesError;
