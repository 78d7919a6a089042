//! The labels of the metrics that keelfs reads itself. They are constants for the same reason as the
//! [names](super::names).

pub const MACHINE: &str = "machine";
pub const MEMBER: &str = "member";
pub const NAME: &str = "name";
pub const REASON: &str = "reason";
pub const TYPE: &str = "type";
