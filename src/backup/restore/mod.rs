//! Restores.

pub mod steps;
pub mod target;
pub mod tasks;
pub mod upload;
