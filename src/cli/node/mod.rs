//! The subcommands that create, run and change nodes.

pub mod generate;
pub mod keys;
pub mod log;
pub mod member;
pub mod recover;
pub mod serve;
