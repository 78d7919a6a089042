//! The labels of the metrics that keelfs reads itself, such as `member` in `keelfs_member_ready{member="2"}`. As with
//! the [names](super::names), the code that writes a metric and the code that reads it use the same constant.

pub const MACHINE: &str = "machine";
pub const MEMBER: &str = "member";
pub const NAME: &str = "name";
pub const REASON: &str = "reason";
pub const TYPE: &str = "type";
