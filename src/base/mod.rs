//! What all layers may use: limits, durations, the encoding of values, small files, the readers of `/proc`, text
//! for people, and telemetry.

pub mod bugs;
pub mod cgroup;
pub mod codec;
pub mod durable;
pub mod limits;
pub mod proc;
pub mod telemetry;
pub mod text;
pub mod timing;
pub mod uptime;
