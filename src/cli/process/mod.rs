//! Processes on this machine: how children are started and ended, and where a process logs.

pub mod children;
pub mod system_log;
pub mod trace;
