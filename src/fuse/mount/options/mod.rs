//! Mount options: the argument of `-o`, as in fstab and mount(8).

mod lists;
mod parse;
mod settings;
#[cfg(test)]
mod tests;

pub use parse::{BadOption, split};
pub use settings::{MountOptions, Retry, SnapshotAccess};
