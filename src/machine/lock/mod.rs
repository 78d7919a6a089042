//! Supervises the command of `keelfs lock`, so that no process of the command outlives the lock.

mod deadline;
pub mod guard;
pub mod job;
mod processes;
pub mod supervisor;
