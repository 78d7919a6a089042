//! The subcommands that create, run and change nodes.

pub mod generate;
pub mod invite;
pub mod join;
pub mod keys;
pub mod log;
pub mod member;
pub mod recover;
pub mod reload;
pub mod serve;
pub mod setup;
pub mod systemd;
