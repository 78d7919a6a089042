//! Mounting and unmounting.
//!
//! [`point`] prepares the directory, [`attach`] makes the mount with the given [`options`], and [`detach`] removes it.
//! The kernel's table ([`table`]) shows which mounts are keelfs mounts, by the type `fuse.keelfs`.

mod attach;
mod detach;
mod error;
mod flags;
mod fusermount;
pub mod kernel;
pub mod namespace;
pub mod options;
pub mod origin;
mod point;
pub mod root;
pub mod siblings;
pub mod table;

pub use attach::Mounter;
pub use detach::{Unmount, try_unmount, unmount};
pub use error::{MountError, refused, warn_without_effect};
pub use flags::{flags_of, remount};
pub use point::{canonical, prepare_point};
