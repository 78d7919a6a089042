//! The interface of the state machine, as plain data: basic types, commands, replies, queries, and the syntax of
//! virtual attributes.

pub mod command;
pub mod query;
pub mod reply;
pub mod syntax;
pub mod types;
pub mod values;
