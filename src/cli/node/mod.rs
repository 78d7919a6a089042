//! The subcommands that create, run and change nodes.

mod changes;
pub mod generate;
pub mod join;
pub mod keys;
pub mod log;
pub mod member;
pub mod recover;
pub mod serve;
