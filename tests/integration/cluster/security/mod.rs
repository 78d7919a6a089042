//! Keys and permissions.

pub mod confinement;
pub mod foreign_connections;
pub mod keys;
mod other_users;
pub mod permissions;
pub mod reload;
mod revocations;
pub mod tls;
