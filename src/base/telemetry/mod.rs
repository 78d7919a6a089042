//! What all modules use to report on themselves: `lines` writes log messages, `repeated` limits how often a warning is
//! logged, `stalls` finds work that blocks all tasks, and `timings` measures operations for the metrics.

pub mod lines;
pub mod repeated;
pub mod stalls;
pub mod timings;
