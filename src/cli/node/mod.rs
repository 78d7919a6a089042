//! The subcommands that create, run and change nodes.

pub mod changes;
pub mod generate;
pub mod join;
pub mod keys;
pub mod log;
pub mod member;
pub mod recover;
pub mod reload;
pub mod serve;
