//! What all modules use to report on themselves: the lines of the log, repeated warnings, stalls, and the times of
//! operations.

pub mod lines;
pub mod repeated;
pub mod stalls;
pub mod timings;
