//! How commands change the state. [`apply`] executes each request once, and calls the file for its command.

pub mod acl;
pub mod apply;
pub mod attributes;
pub mod cas;
pub mod contents;
pub mod courtesy;
pub mod events;
pub mod exchange;
pub mod expiry;
pub mod grants;
pub mod locking;
pub mod losses;
pub mod members;
pub mod names;
pub mod orphans;
pub mod queued;
pub mod quotas;
pub mod ranges;
pub mod recalls;
pub mod rename;
pub mod restore;
pub mod sessions;
pub mod snapshots;
pub mod transaction;
pub mod xattrs;
