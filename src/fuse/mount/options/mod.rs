//! Mount options: the argument of `-o`, as in fstab and mount(8).
//!
//! [`settings`] has the values that a mount uses. [`parse`] sets them from the text, and [`lists`] says which names it
//! accepts.

mod lists;
mod parse;
mod settings;
#[cfg(test)]
mod tests;

pub use parse::{BadOption, split};
pub use settings::{MountOptions, Retry, SnapshotAccess};
