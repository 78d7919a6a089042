//! keelfs is a replicated file system: one directory that is the same on every machine of a small cluster.
//!
//! Rust programs use it by path, without a mount, through the module [`client`]. That is the crate `keelfs-client`, on
//! which a program can also depend directly, to build less.

#[doc(inline)]
pub use keelfs_client as client;

// The program `keelfs`. To see its documentation:
// `RUSTDOCFLAGS="--cfg internal_docs" cargo doc --document-private-items`.
#[cfg_attr(not(internal_docs), doc(hidden))]
pub mod cli;
