//! The management of keys: the authority on this machine, its invitations, and their revocation.

pub mod authority;
pub mod invitation;
pub mod invite;
mod paste;
pub mod registry;
pub mod revoke;
