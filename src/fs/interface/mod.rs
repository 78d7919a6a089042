//! The interface of the state machine, as plain data: basic types, commands, replies, queries, events, and the
//! syntax of virtual attributes.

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
