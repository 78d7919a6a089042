//! The interface of the state machine, as plain data. Clients, nodes and the log all use these types, and nothing here
//! reads or changes a state.
//!
//! Fields and variants are encoded by their position, and old logs must stay readable. So their order never changes,
//! and a new variant goes to the end of its enum.

pub mod activity;
pub mod arguments;
pub mod command;
pub mod delegation;
pub mod delivery;
pub mod description;
pub mod event;
pub mod loss;
pub mod node;
pub mod outage;
pub mod query;
pub mod query_description;
pub mod queueing;
pub mod reply;
pub mod restore;
pub mod rewrite;
pub mod snapshot;
pub mod syntax;
pub mod transaction;
pub mod types;
pub mod values;
