//! The node of this machine: how it becomes a member, and how it runs as a service.

pub mod changes;
pub mod join;
pub mod serve;
