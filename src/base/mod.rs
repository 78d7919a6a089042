//! What all other crates of keelfs may use.

pub mod bugs;
pub mod cgroup;
pub mod codec;
pub mod durable;
pub mod limits;
pub mod proc;
pub mod round_trip;
pub mod telemetry;
pub mod text;
pub mod timing;
pub mod uptime;
