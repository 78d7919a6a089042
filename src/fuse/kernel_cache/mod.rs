//! What the kernel may cache, and how it loses what has changed. docs/kernel.md has the rules.

pub mod attributes;
pub mod expiring;
pub mod inode;
pub mod inodes;
pub mod names;
pub mod notifier;
pub mod places;
pub mod readers;
pub mod refresher;
pub mod times;
