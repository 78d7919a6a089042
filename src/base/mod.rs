//! What all layers may use: limits, the encoding of values, small files, text for people, and reports on themselves.

pub mod bugs;
pub mod codec;
pub mod durable;
pub mod limits;
pub mod telemetry;
pub mod text;
