//! How commands change the state. [`apply`] executes each request once, and calls the file for its command.
//!
//! Every command follows two rules:
//!
//! * It checks everything before its first change, or works on a clone of the state. So a refused command leaves the
//!   tree unchanged.
//! * Its result never changes within one format, because nodes of different releases apply the same log. A new rule
//!   therefore applies only from a new format on, as in `if self.rules().has_drafts()`.

pub mod acl;
pub mod apply;
pub mod attributes;
pub mod cas;
pub mod contents;
pub mod courtesy;
mod drafts;
pub mod events;
pub mod exchange;
pub mod expiry;
pub mod grants;
pub mod incidents;
pub mod locking;
pub mod losses;
pub mod members;
pub mod merge;
pub mod merge_plan;
pub mod names;
mod new_names;
mod older_folders;
pub mod orphans;
pub mod queued;
pub mod quotas;
pub mod ranges;
pub mod recalls;
pub mod rename;
pub mod restore;
pub mod rewrite;
pub mod sessions;
pub mod snapshots;
mod temporary;
pub mod transaction;
mod witnesses;
pub mod xattrs;
