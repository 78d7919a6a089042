//! The subcommands, as operators and scripts use them.

pub mod directory;
pub mod operating;
pub mod paths;
pub mod starting;
pub mod tools;
pub mod typos;
pub mod uploads;
