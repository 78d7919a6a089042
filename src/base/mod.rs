//! What all other crates of keelfs may use: limits, durations, the encoding of values, small durable files, the readers
//! of `/proc`, the detection of the machine's sleep, text for people, telemetry, and deliberate bugs for the tests.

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
