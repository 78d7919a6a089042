//! The subcommands, as operators and scripts use them.

pub mod archives;
pub mod backup;
pub mod directory;
pub mod disk;
pub mod operating;
pub mod paths;
pub mod tools;
pub mod typos;
pub mod uploads;
