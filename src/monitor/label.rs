//! The labels of the metrics whose [names](super::names) the writer and the reader share.

pub const FULL: &str = "full";
pub const MACHINE: &str = "machine";
pub const MEMBER: &str = "member";
pub const NAME: &str = "name";
pub const REASON: &str = "reason";
pub const TYPE: &str = "type";
