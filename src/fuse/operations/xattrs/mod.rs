//! Extended attributes on a mount, and the targets of symbolic links. Compare-and-swap and expiry begin here.
//!
//! The names `user.keelfs.*` are *virtual*: they are not stored. Reading one computes its value, and setting one
//! usually becomes a command ([`set_attribute`](keelfs_fs::syntax::set_attribute)). For example, setting
//! `user.keelfs.cas` to `41\nhello` sends `Replace { expected: 41, .. }` with the body `hello`, and setting
//! `user.keelfs.ttl` to `30s` sends `SetExpiry`. Each virtual name also has the *short name* `keelfs.*`.
//!
//! Invariants:
//!
//! * Only the state machine lets a swap succeed. To save a log entry, the mount may itself refuse a swap that it knows
//!   would fail.
//! * Except for the virtual names, all names in `user.*`, `trusted.*` and `security.*` are stored. The rest is refused
//!   with `EOPNOTSUPP`, because a stored `system.*` attribute would have no effect.
//! * The exceptions are `system.posix_acl_access` and `_default`, the ACLs. The kernel checks who may set them and
//!   whether they are valid, and enforces them. It keeps an ACL as long as it may cache the inode's attributes.
//! * Setting `security.*` needs `CAP_SYS_ADMIN`, and `CAP_SETFCAP` for file capabilities. A security module (SELinux,
//!   IMA) may refuse its own names. Without a module, these attributes are plain data, as on a local disk.
//!
//! A change begins in [`set`], and continues in [`swap`] if it has a condition. [`read`] has the queries, and [`names`]
//! tells the kinds of names apart.

mod names;
mod read;
mod set;
mod swap;

pub use names::{is_supported, lists_acl};
