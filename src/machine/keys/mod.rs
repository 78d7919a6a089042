//! The management of certificates: the CA on this machine, its invitations, and their revocation.
//!
//! For example, `keelfs invite` issues a certificate named `key-2` ([`invite`]), and prints it as one line
//! ([`invitation`]), which the new machine reads. If that machine is lost, its certificate is revoked by that name
//! ([`revoke`]).
//!
//! Each name is recorded twice: in the CA's directory ([`authority`]), and in the ledger of the nodes ([`registry`]).
//! With the ledger, a copy of the CA on another machine can revoke a certificate that it has not issued. With the CA's
//! directory, a revocation can be prepared while no node responds.

pub mod authority;
pub mod invitation;
pub mod invite;
mod paste;
pub mod registry;
pub mod revoke;
