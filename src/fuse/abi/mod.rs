//! The kernel's types and numbers, and what `/proc` says about a caller.

pub mod caller;
pub mod errno;
pub mod intent;
pub mod lineage;
pub mod polling;
pub mod start;
pub mod translate;
pub mod waiting;
pub mod wire;
