//! The kernel's types and numbers, and how its requests are read and waited for.

pub mod errno;
pub mod polling;
pub mod start;
pub mod translate;
pub mod waiting;
pub mod wire;
