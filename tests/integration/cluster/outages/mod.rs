//! Processes, machines, links and clocks that fail, and the way back.

mod boots;
mod clocks;
mod kills;
mod mounts;
mod order;
mod remount;
mod restarts;
mod stalls;
