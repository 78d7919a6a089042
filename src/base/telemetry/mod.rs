//! What all modules use to report on themselves: repeated warnings, and the times of operations.

pub mod repeated;
pub mod timings;
