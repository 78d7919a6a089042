//! What all layers may use: limits, the encoding of values, text for people, and reports on themselves.

pub mod bugs;
pub mod codec;
pub mod limits;
pub mod telemetry;
pub mod text;
