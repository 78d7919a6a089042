//! The management of certificates: the CA on this machine, its invitations, and their revocation.
//!
//! The name of each certificate is recorded twice: in the CA's directory ([`authority`]), and in the ledger of the
//! nodes ([`registry`]). With the ledger, a copy of the CA on another machine can revoke a certificate that it has not
//! issued. With the CA's directory, a revocation can be prepared while no node responds.

pub mod authority;
pub mod invitation;
pub mod invite;
mod paste;
pub mod registry;
pub mod revoke;
