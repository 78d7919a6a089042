//! POSIX access control lists: acl(5); POSIX.1e draft 17, section 23.
//!
//! An inode may have an *access list*, which says who may use the inode. A directory may also have a *default list*,
//! which new inodes in the directory inherit. The kernel of each machine reads the lists and checks access.

mod access;
mod list;
mod stored;

pub(crate) use list::{Acl, PERMISSIONS};
