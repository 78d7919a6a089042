//! What the requests of the kernel do, as methods of [`call::Call`].

pub mod call;
pub mod coherence;
pub mod contents;
pub mod directory;
pub mod fenced;
pub mod fencing;
pub mod forget;
pub mod locks;
pub mod names;
pub mod paths;
pub mod permissions;
pub mod privileges;
pub mod snapshots;
pub mod waiting;
pub mod xattrs;
